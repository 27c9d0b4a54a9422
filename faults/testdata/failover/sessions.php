<?php
ini_set('session.save_handler', 'memcached');
ini_set('session.save_path', implode(',', array_slice($argv, 1)));
ini_set('session.use_cookies', '0');
ini_set('session.cache_limiter', '');
ini_set('memcached.sess_number_of_replicas', '2');
ini_set('memcached.sess_locking', '0');

function visit(int $i, callable $do): bool
{
    session_id("visitor$i");
    if (!@session_start()) {
        return false;
    }
    $ok = $do();
    return @session_write_close() && $ok;
}

for ($i = 0; $i < 30; $i++) {
    visit($i, function () use ($i) { $_SESSION['number'] = $i; return true; });
}
file_put_contents('php://stdout', "ready\n");
fgets(STDIN);
for ($round = 0; $round < 40; $round++) {
    $failed = 0;
    for ($i = 0; $i < 30; $i++) {
        $failed += !visit($i, fn () => ($_SESSION['number'] ?? null) === $i);
    }
    file_put_contents('php://stdout', "$failed\n");
    usleep(50000);
}
