import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;

/** A client with Curator's defaults. For each input line, it prints its servers if it can read, or else an empty line. */
public class Bystander {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        try (CuratorFramework curator = CuratorFrameworkFactory.newClient(arguments[0], 10_000, 3_000, new RetryOneTime(100))) {
            curator.start();
            while (input.readLine() != null) {
                try {
                    curator.getData().forPath("/");
                    System.out.println(curator.getZookeeperClient().getCurrentConnectionString());
                } catch (Exception error) {
                    System.out.println();
                }
            }
        }
    }
}
