import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;

/**
 * Holds locks for `test_storage_pause.py`. The arguments are the session timeout in milliseconds, and then the
 * hosts, path, credentials and activity of each holder. The first byte of input announces the storage pause,
 * and the second one its end. The program then prints the path of each holder that has kept its session.
 */
public class LockHolders {
    static final CountDownLatch paused = new CountDownLatch(1), recovered = new CountDownLatch(1);

    public static void main(String[] words) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        List<Future<String>> results = new ArrayList<>();
        for (int i = 1; i < words.length; i += 4) {
            CuratorFrameworkFactory.Builder builder = CuratorFrameworkFactory.builder()
                .connectString(words[i])
                .sessionTimeoutMs(Integer.parseInt(words[0]))
                .retryPolicy(new RetryForever(100));
            if (!words[i + 2].isEmpty()) builder.authorization("digest", words[i + 2].getBytes());
            results.add(threads.submit(hold(builder.build(), words[i + 1], words[i + 3])));
        }
        System.out.print("+");
        System.out.flush();
        System.in.read();
        paused.countDown();
        System.in.read();
        recovered.countDown();
        for (Future<String> result : results) System.out.println(result.get());
        Runtime.getRuntime().halt(0);
    }

    static Callable<String> hold(CuratorFramework zk, String path, String activity) throws Exception {
        zk.start();
        new InterProcessMutex(zk, path).acquire();
        ZooKeeper session = zk.getZookeeperClient().getZooKeeper();
        return () -> {
            paused.await();
            try {
                if (!activity.equals("idle")) session.setData(path, new byte[0], -1);
            } catch (KeeperException.ConnectionLossException expected) {
                if (activity.equals("write_and_read")) zk.getData().forPath(path);
            }
            recovered.await();
            zk.setData().forPath(path);
            boolean isHeld = zk.getChildren().forPath(path).size() == 1;
            return isHeld && zk.getZookeeperClient().getZooKeeper() == session ? path : "";
        };
    }
}
