import java.util.Arrays;
import java.util.Scanner;
import net.spy.memcached.AddrUtil;
import net.spy.memcached.ConnectionFactoryBuilder;
import net.spy.memcached.MemcachedClient;

class Spy {
    public static void main(String[] args) throws Exception {
        var settings = new ConnectionFactoryBuilder().setMaxReconnectDelay(1).setTimeoutExceptionThreshold(2);
        // A command that is queued while its connection ends waits for the whole timeout.
        settings.setOpTimeout(1000 * Math.min(Long.parseLong(args[0]), 8)).setDaemon(true);
        var client = new MemcachedClient(settings.build(), AddrUtil.getAddresses(Arrays.asList(args).subList(1, args.length)));
        for (var in = new Scanner(System.in); in.hasNextLine(); ) {
            try {
                System.out.println(execute(client, in.nextLine().split(" ")));
            } catch (Exception e) {
                System.out.println("failed " + e.toString().replace('\n', ' '));
            }
        }
    }

    static String execute(MemcachedClient client, String[] words) throws Exception {
        switch (words[0]) {
            case "set":
                return client.set(words[1], 0, words[2]).get() ? "ok" : "failed";
            case "delete":
                return client.delete(words[1]).get() ? "ok" : "failed";
            case "incr":
                long number = client.incr(words[1], 1);
                return number < 0 ? "failed" : "ok " + number;
            case "multi":
                var items = new StringBuilder("ok");
                client.getBulk(words[1].split(",")).forEach((key, found) -> items.append(" " + key + "=" + found));
                return items.toString();
            default:
                Object value = client.get(words[1]);
                return value == null ? "miss" : "ok " + value;
        }
    }
}
