<?php
// One client of Laravel's two limiters in database 1. It prints their decisions: php throttle.php PORT ROUNDS LIMIT
declare(strict_types=1);

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

use Illuminate\Cache\{RateLimiter, RedisStore, Repository};
use Illuminate\Redis\RedisManager;

[$port, $rounds, $limit] = array_map('intval', array_slice($argv, 1));
$redis = new RedisManager(null, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => $port, 'database' => 1]]);
$logins = new RateLimiter(new Repository(new RedisStore($redis, 'laravel')));

for ($i = 0; $i < $rounds; $i++) {
    $throttle = $redis->connection()->throttle('api')->allow($limit)->every(600)->block(0);
    echo $throttle->then(fn () => "allowed\n", fn () => "throttled\n");
    $logins->hit('login', 600);
}
if ($logins->tooManyAttempts('login', 5)) {
    echo "locked out\n";
}
