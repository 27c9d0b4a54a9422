<?php
$client = new Memcached();
$client->setOptions([
    Memcached::OPT_LIBKETAMA_COMPATIBLE => true,
    Memcached::OPT_REMOVE_FAILED_SERVERS => true,
    Memcached::OPT_SERVER_FAILURE_LIMIT => 1,
    Memcached::OPT_RETRY_TIMEOUT => 1,
    Memcached::OPT_DEAD_TIMEOUT => 30,
]);
foreach (array_slice($argv, 1) as $server) {
    [$host, $port] = explode(':', $server);
    $client->addServer($host, (int) $port);
}
for ($i = 0; $i < 30; $i++) {
    $client->set("php$i", $i);
}
echo "ready\n";
fgets(STDIN);
for ($round = 0; $round < 40; $round++) {
    $failed = 0;
    for ($i = 0; $i < 30; $i++) {
        $failed += $client->get("php$i") !== $i;
    }
    echo "$failed\n";
    usleep(50000);
}
