<?php
// Prints the servers that php-memcached picks. See pickedBy in clients_test.go.
$keys = explode(" ", trim(fgets(STDIN)));
[$algorithm, $function] = explode(":", $argv[1] . ":");
while ($line = trim(fgets(STDIN))) {
	$m = new Memcached();
	if ($algorithm == "ketama" || $function == "default") {
		$m->setOption(Memcached::OPT_DISTRIBUTION, Memcached::DISTRIBUTION_CONSISTENT);
	} elseif ($algorithm == "ketama_weighted") {
		$m->setOption(Memcached::OPT_LIBKETAMA_COMPATIBLE, true);
	}
	if ($function == "murmur") {
		$m->setOption(Memcached::OPT_HASH, Memcached::HASH_MURMUR);
	}
	$servers = array_map(fn($s) => explode(":", "$s:1"), explode(",", $line));
	$m->addServers($servers);
	$index = array_flip(array_column($servers, 0));
	echo implode(" ", array_map(fn($key) => $index[$m->getServerByKey($key)["host"]], $keys)), "\n";
}
