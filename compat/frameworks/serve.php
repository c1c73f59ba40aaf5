<?php

declare(strict_types=1);

/** Answers the calls of page-suite.ts. `$withLock` calls its argument if it gets the lock. */
function serve(callable $store, callable $clear, callable $withLock): void
{
    // By default, a read gives up after a minute, which would end an idle driver.
    stream_set_timeout(STDIN, 86_400);
    while (($line = fgets(STDIN)) !== false) {
        [$call] = json_decode($line);
        $result = $call !== 'lock';
        match ($call) {
            'ready' => null,
            'store' => $store(),
            'clear' => $clear(),
            'lock' => $withLock(function () use (&$result): void {
                echo "true\n";
                fgets(STDIN);
                $result = true;
            }),
        };
        echo json_encode($result), "\n";
    }
}
