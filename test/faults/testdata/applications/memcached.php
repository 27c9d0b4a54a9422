<?php
$client = new Memcached();
$client->setOptions([
    Memcached::OPT_LIBKETAMA_COMPATIBLE => true,
    Memcached::OPT_REMOVE_FAILED_SERVERS => true,
    Memcached::OPT_SERVER_FAILURE_LIMIT => 1,
    Memcached::OPT_RETRY_TIMEOUT => 1,
    Memcached::OPT_DEAD_TIMEOUT => 2,
]);
$client->setOption(Memcached::OPT_POLL_TIMEOUT, 1000 * $argv[1]);
foreach (array_slice($argv, 2) as $server) {
    [$host, $port] = explode(':', $server);
    $client->addServer($host, (int) $port);
}
while ([$verb, $key, $value] = fscanf(STDIN, '%s %s %s')) {
    $result = match ($verb) {
        'get' => $client->get($key),
        'multi' => urldecode(http_build_query($client->getMulti(explode(',', $key)) ?: [], '', ' ')),
        'set' => $client->set($key, $value),
        'delete' => $client->delete($key),
        'incr' => $client->increment($key),
    };
    echo match ($client->getResultCode()) {
        Memcached::RES_SUCCESS => "ok $result\n",
        Memcached::RES_NOTFOUND => "miss\n",
        default => "failed {$client->getResultMessage()}\n",
    };
}
