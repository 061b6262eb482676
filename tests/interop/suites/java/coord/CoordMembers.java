package coord;

import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.zookeeper.server.quorum.Follower;
import org.apache.zookeeper.server.quorum.Leader;
import org.apache.zookeeper.server.quorum.Observer;
import org.apache.zookeeper.server.quorum.QuorumPeer;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;
import org.objenesis.ObjenesisStd;

/**
 * The members of coord that run in place of QuorumPeers. From a QuorumPeer the tests can see whether it leads, and
 * nothing else.
 */
public final class CoordMembers {
    private static final Map<QuorumPeer, CoordProcess> SERVERS = new ConcurrentHashMap<>();

    private CoordMembers() {}

    public static void start(QuorumPeer peer) throws Throwable {
        Path directory = peer.getTxnFactory().getSnapDir().getParentFile().toPath();
        Files.writeString(directory.resolve("myid"), Long.toString(peer.getMyId()));
        CoordProcess server = new CoordProcess(directory, config(peer, directory), "127.0.0.1", peer.getClientPort());
        SERVERS.put(peer, server);
        server.spawn();
        // not peer.start(), which is the method that calls this one
        MethodHandles.Lookup lookup = MethodHandles.privateLookupIn(QuorumPeer.class, MethodHandles.lookup());
        MethodType none = MethodType.methodType(void.class);
        MethodHandle start = lookup.findSpecial(Thread.class, "start", none, QuorumPeer.class);
        start.invoke(peer);
    }

    private static Map<String, String> config(QuorumPeer peer, Path directory) {
        Map<String, String> config = new TreeMap<>();
        config.put("dataDir", directory.toString());
        config.put("clientPort", Integer.toString(peer.getClientPort()));
        if (peer.getSecureClientPort() > 0) {
            config.put("secureClientPort", Integer.toString(peer.getSecureClientPort()));
            config.put("secureClientPortAddress", "127.0.0.1");
        }
        config.put("maxClientCnxns", "0");
        config.put("tickTime", Integer.toString(peer.getTickTime()));
        config.put("initLimit", Integer.toString(peer.getInitLimit()));
        config.put("syncLimit", Integer.toString(peer.getSyncLimit()));
        if (peer.getMinSessionTimeout() >= 0) {
            config.put("minSessionTimeout", Integer.toString(peer.getMinSessionTimeout()));
        }
        if (peer.getMaxSessionTimeout() >= 0) {
            config.put("maxSessionTimeout", Integer.toString(peer.getMaxSessionTimeout()));
        }
        config.put("reconfigEnabled", Boolean.toString(QuorumPeerConfig.isReconfigEnabled()));
        config.put("standaloneEnabled", Boolean.toString(QuorumPeerConfig.isStandaloneEnabled()));
        config.put("admin.enableServer", "false");
        config.put("quorum.auth.enableSasl", "false"); // a test may require SASL of its clients only
        for (String line : peer.getQuorumVerifier().toString().split("\n")) {
            String[] member = line.split("=", 2);
            if (!member[0].equals("version")) {
                config.put(member[0], member[1].replace("0.0.0.0", "127.0.0.1"));
            }
        }
        if (!config.get("server." + peer.getMyId()).contains(";")) {
            config.put("clientPortAddress", "127.0.0.1");
        }
        return config;
    }

    public static void run(QuorumPeer peer) throws InterruptedException {
        SERVERS.get(peer).awaitEnd();
    }

    public static void shutdown(QuorumPeer peer) {
        CoordProcess server = SERVERS.remove(peer);
        if (server != null) {
            server.stop();
        }
        forget(peer);
    }

    private static void forget(QuorumPeer peer) {
        peer.leader = null;
        peer.follower = null;
        peer.observer = null;
    }

    /** Ask all members who leads, and let the tests see it. */
    public static void findLeaders() {
        SERVERS.forEach((peer, server) -> {
            forget(peer);
            String answer = server.ask("srvr");
            if (answer.contains("Mode: leader")) {
                peer.leader = new ObjenesisStd().newInstance(Leader.class);
                peer.setPeerState(QuorumPeer.ServerState.LEADING);
            } else if (answer.contains("Mode: follower")) {
                peer.follower = new ObjenesisStd().newInstance(Follower.class);
                peer.setPeerState(QuorumPeer.ServerState.FOLLOWING);
            } else if (answer.contains("Mode: observer")) {
                peer.observer = new ObjenesisStd().newInstance(Observer.class);
                peer.setPeerState(QuorumPeer.ServerState.OBSERVING);
            } else {
                peer.setPeerState(QuorumPeer.ServerState.LOOKING);
            }
        });
    }
}
