<?php
// One client of Symfony Lock. It prints the numbers that it has counted under the lock: php symfony.php PORT ROUNDS
declare(strict_types=1);

require 'Symfony/Component/Lock/autoload.php';

use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

[$port, $rounds] = array_map('intval', array_slice($argv, 1));
$redis = new Redis();
$redis->connect('127.0.0.1', $port);
$locks = new LockFactory(new RedisStore($redis));

for ($i = 0; $i < $rounds; $i++) {
    $lock = $locks->createLock('symfony:lock', 60);
    $lock->acquire(true);
    $count = (int) $redis->get('symfony:count') + 1;
    $lock->refresh();
    $redis->set('symfony:count', $count);
    echo "$count\n";
    $lock->release();
}

[$reader, $otherReader, $writer] = array_map([$locks, 'createLock'], array_fill(0, 3, 'symfony:' . getmypid()));
if ($reader->acquireRead() && $otherReader->acquireRead() && !$writer->acquire()) {
    echo "shared\n";
}
