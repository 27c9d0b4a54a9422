<?php
// Counts 50 requests in one session of the extension memcache, and prints the last count.
// usage: sessions.php HOST:PORT...
ini_set('session.save_handler', 'memcache');
ini_set('session.save_path', 'tcp://' . implode('?timeout=20,tcp://', array_slice($argv, 1)) . '?timeout=20');
ini_set('session.use_cookies', '0');
ini_set('memcache.session_redundancy', '1');
ini_set('memcache.lock_timeout', '120');
for ($i = 0; $i < 50; $i++) {
    session_id('counter');
    session_start() or exit(1);
    $count = $_SESSION['count'] = ($_SESSION['count'] ?? 0) + 1;
    session_write_close();
}
echo $count;
