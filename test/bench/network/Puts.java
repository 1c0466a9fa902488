import java.util.concurrent.atomic.AtomicLong;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** Writes 256 bytes with one caller per address. For each line of its input, it runs that many milliseconds, and prints the rate. */
public final class Puts {
    private Puts() {}

    public static void main(String[] addresses) throws Exception {
        byte[] value = new byte[256];
        ZooKeeper[] clients = new ZooKeeper[addresses.length];
        for (int i = 0; i < clients.length; i++) {
            clients[i] = new ZooKeeper(addresses[i], 30_000, event -> {});
            clients[i].create("/" + i, value, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        }
        for (var input = new java.util.Scanner(System.in); input.hasNextInt(); ) {
            int millis = input.nextInt();
            long end = System.nanoTime() + millis * 1_000_000L;
            AtomicLong puts = new AtomicLong();
            Thread[] callers = new Thread[clients.length];
            for (int i = 0; i < clients.length; i++) {
                int own = i;
                callers[i] = new Thread(() -> {
                    try {
                        for (; System.nanoTime() < end; puts.incrementAndGet()) {
                            clients[own].setData("/" + own, value, -1);
                        }
                    } catch (KeeperException | InterruptedException e) {
                        e.printStackTrace();
                        System.exit(1);
                    }
                });
                callers[i].start();
            }
            for (Thread caller : callers) {
                caller.join();
            }
            System.out.println(puts.get() * 1000 / millis);
        }
    }
}
