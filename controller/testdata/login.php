<?php
// php-memcached logs in by SASL.
function open(string $port, string $password): Memcached {
    $c = new Memcached();
    $c->setOption(Memcached::OPT_BINARY_PROTOCOL, true);
    $c->setSaslAuthData("user", $password);
    $c->addServer("127.0.0.1", (int)$port);
    return $c;
}
$c = open($argv[1], "secret");
$c->set("k", "v") && $c->get("k") === "v" || exit("got " . $c->getResultMessage());
open($argv[1], "wrong")->get("k") === false || exit("a wrong password is accepted");
echo "ok\n";
