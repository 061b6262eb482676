package coord;

import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Quotas;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.server.ServerCnxn;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;

/**
 * Starts coord where a test of ZooKeeper's starts a server in its own JVM.
 *
 * ZooKeeper creates the factory that the system property zookeeper.serverCnxnFactory names. The ZooKeeperServer
 * that the test passes is never started: only its directory and its settings are used.
 */
public class CoordFactory extends ServerCnxnFactory {
    private static final String SUPERUSER = "super:test"; // junit.py has the matching superDigest.
    private static final int SESSION_MILLIS = 30_000;

    private InetSocketAddress address;
    private int connectionsMax;
    private CoordProcess server;

    @Override
    public void configure(InetSocketAddress address, int connectionsMax, int backlog, boolean secure)
            throws IOException {
        this.address = address.getPort() == 0 ? new InetSocketAddress(address.getAddress(), freePort()) : address;
        this.connectionsMax = connectionsMax;
        this.secure = secure;
    }

    @Override
    public void startup(ZooKeeperServer zookeeper, boolean startServer) throws IOException, InterruptedException {
        setZooKeeperServer(zookeeper);
        File directory = new File(zookeeper.getTxnLogFactory().getSnapDir().getParentFile(), "served");
        directory.mkdirs();
        Map<String, String> config = new TreeMap<>();
        config.put("dataDir", directory.toString());
        config.put(secure ? "secureClientPort" : "clientPort", Integer.toString(getLocalPort()));
        config.put(secure ? "secureClientPortAddress" : "clientPortAddress", host());
        config.put("maxClientCnxns", Integer.toString(Math.max(0, connectionsMax)));
        config.put("tickTime", Integer.toString(zookeeper.getTickTime()));
        config.put("minSessionTimeout", Integer.toString(zookeeper.getMinSessionTimeout()));
        config.put("maxSessionTimeout", Integer.toString(zookeeper.getMaxSessionTimeout()));
        config.put("reconfigEnabled", Boolean.toString(QuorumPeerConfig.isReconfigEnabled()));
        config.put("skipACL", System.getProperty("zookeeper.skipACL", "no")); // coord takes it from zoo.cfg only
        config.put("admin.enableServer", "false");
        server = new CoordProcess(directory.toPath(), config, host(), getLocalPort());
        server.spawn();
        server.awaitStart();
        if (Boolean.getBoolean("zookeeper.enforceQuota")) {
            grantQuotaPermission();
        }
    }

    /** With enforceQuota, only the clients that the ACL of /zookeeper/quota names may change quotas. */
    private void grantQuotaPermission() throws IOException, InterruptedException {
        ACL localClients = new ACL(ZooDefs.Perms.ALL, new Id("ip", host()));
        try (ZooKeeper client = new ZooKeeper(host() + ":" + getLocalPort(), SESSION_MILLIS, event -> {})) {
            client.addAuthInfo("digest", SUPERUSER.getBytes(StandardCharsets.UTF_8));
            client.setACL(Quotas.quotaZookeeper, Collections.singletonList(localClients), -1);
        } catch (KeeperException failure) {
            throw new IOException("the harness could not set the ACL of " + Quotas.quotaZookeeper, failure);
        }
    }

    @Override
    public void shutdown() {
        if (server != null) {
            server.stop();
            server = null;
        }
    }

    /** An address of this machine only, also where the test asks for all. */
    private String host() {
        String host = address.getAddress().getHostAddress();
        return address.getAddress().isAnyLocalAddress() ? "127.0.0.1" : host.replaceAll("%.*", "");
    }

    private static int freePort() throws IOException {
        try (ServerSocket socket = new ServerSocket(0)) {
            return socket.getLocalPort();
        }
    }

    @Override
    public int getLocalPort() {
        return address.getPort();
    }

    @Override
    public InetSocketAddress getLocalAddress() {
        return address;
    }

    @Override
    public int getMaxClientCnxnsPerHost() {
        return connectionsMax;
    }

    @Override
    public void setMaxClientCnxnsPerHost(int max) {
        connectionsMax = max;
    }

    @Override
    public int getSocketListenBacklog() {
        return -1;
    }

    @Override
    public Iterable<ServerCnxn> getConnections() {
        return Collections.emptyList();
    }

    @Override
    public Iterable<Map<String, Object>> getAllConnectionInfo(boolean brief) {
        return Collections.emptyList();
    }

    @Override
    public void start() {}

    @Override
    public void join() {}

    @Override
    public void closeAll(ServerCnxn.DisconnectReason reason) {
        throw new UnsupportedOperationException("the connections are in another process");
    }

    @Override
    public void reconfigure(InetSocketAddress address) {
        throw new UnsupportedOperationException("coord cannot move to another port");
    }

    @Override
    public void resetAllConnectionStats() {
        throw new UnsupportedOperationException("the connections are in another process");
    }
}
