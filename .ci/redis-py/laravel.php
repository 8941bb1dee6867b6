<?php
// One client of Laravel's cache, lock and limiter. It prints their results: php laravel.php PORT ROUNDS
declare(strict_types=1);

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

use Illuminate\Cache\{RateLimiter, RedisStore, Repository};
use Illuminate\Redis\RedisManager;

[$port, $rounds] = [(int) $argv[1], (int) $argv[2]];
$redis = new RedisManager(null, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => $port]]);
$cache = new Repository(new RedisStore($redis, 'laravel'));
$limiter = new RateLimiter($cache);

if ($cache->add('locked', 0, 600)) {
    echo "added\n";
}
// Laravel resets a counter if another client hits it before its creator does, so hits are made under the lock.
for ($i = 0; $i < $rounds; $i++) {
    $cache->lock('lock', 60)->betweenBlockedAttemptsSleepFor(5)->block(60, function () use ($cache, $limiter): void {
        $count = $cache->get('locked') + 1;
        $cache->put('locked', $count, 600);
        echo "locked $count\nhit {$limiter->hit('visitor', 600)}\n";
    });
}
if ($limiter->tooManyAttempts('visitor', $rounds)) {
    echo "limited\n";
}
