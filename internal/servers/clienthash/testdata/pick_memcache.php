<?php
// Prints the servers that PHP's extension memcache picks. See pickedBy in clients_test.go.
$keys = explode(" ", trim(fgets(STDIN)));
while ($line = trim(fgets(STDIN))) {
	$m = new Memcache();
	$index = [];
	foreach (explode(",", $line) as $i => $entry) {
		[$host, $port, $weight] = explode(":", $entry[0] == "/" ? "$entry:0:1" : "$entry:1");
		$host = $port == 0 ? "unix://$host" : $host;
		$m->addServer($host, (int)$port, false, (int)$weight);
		$index["$host:$port"] = $i;
	}
	echo implode(" ", array_map(fn($key) => $index[$m->findServer($key)], $keys)), "\n";
}
