// Prints the servers that spymemcached picks. See pickedBy in clients_test.go.
import java.lang.reflect.Proxy;
import java.net.*;
import java.util.*;
import net.spy.memcached.*;

public class Pick {
	public static void main(String[] args) throws Exception {
		Scanner in = new Scanner(System.in, "UTF-8");
		String[] keys = in.nextLine().split(" ");
		ConnectionFactory factory = args[0].equals("spymemcached") ? new DefaultConnectionFactory() : new KetamaConnectionFactory();
		while (in.hasNextLine()) {
			List<MemcachedNode> nodes = new ArrayList<>();
			for (String entry : in.nextLine().split(",")) {
				nodes.add(node(address(entry), nodes.size()));
			}
			NodeLocator locator = factory.createLocator(nodes);
			StringJoiner line = new StringJoiner(" ");
			for (String key : keys) {
				line.add(locator.getPrimary(key).toString());
			}
			System.out.println(line);
		}
	}

	// address reads IP:port, or host/IP:port=host:port as a host name that has been resolved.
	static InetSocketAddress address(String entry) throws Exception {
		String[] parts = entry.split("[/:=]");
		if (parts.length == 2) {
			return AddrUtil.getAddresses(entry).get(0);
		}
		byte[] ip = InetAddress.getByName(parts[1]).getAddress();
		return new InetSocketAddress(InetAddress.getByAddress(parts[0], ip), Integer.parseInt(parts[2]));
	}

	// node returns a node without a connection, which prints as its index.
	static MemcachedNode node(InetSocketAddress address, int index) {
		return (MemcachedNode) Proxy.newProxyInstance(MemcachedNode.class.getClassLoader(), new Class<?>[] {MemcachedNode.class}, (self, method, args) -> {
			switch (method.getName()) {
			case "getSocketAddress": return address;
			case "hashCode": return index;
			case "equals": return self == args[0];
			default: return String.valueOf(index);
			}
		});
	}
}
