<?php
ini_set('session.save_handler', 'memcached');
ini_set('session.save_path', implode(',', array_slice($argv, 2)));
ini_set('session.use_cookies', '0');
ini_set('session.cache_limiter', '');
ini_set('memcached.sess_prefix', 'app-');
ini_set('memcached.sess_number_of_replicas', '2');
ini_set('memcached.sess_locking', '0');

// PHP does not tell whether a session was written or destroyed.
function visit(string $verb, string $key, ?string $value): string
{
    session_id(substr($key, strlen('app-')));
    if (!@session_start()) {
        return 'failed to start';
    }
    switch ($verb) {
        case 'set':
            session_decode($value);
            return @session_write_close() ? 'unconfirmed' : 'failed';
        case 'delete':
            return @session_destroy() ? 'unconfirmed' : 'failed';
    }
    $result = $_SESSION ? 'ok ' . session_encode() : 'miss';
    session_abort();
    return $result;
}

while ([$verb, $key, $value] = fscanf(STDIN, '%s %s %s')) {
    fwrite(STDOUT, visit($verb, $key, $value) . "\n");
}
