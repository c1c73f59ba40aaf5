<?php

/* A Symfony application. ../page-suite.ts has the protocol. */

declare(strict_types=1);

use Symfony\Component\Config\Loader\LoaderInterface;

require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
foreach (['Lock', 'Yaml', 'Messenger', 'Messenger/Bridge/Redis'] as $component) {
    require_once "Symfony/Component/$component/autoload.php";
}
require_once __DIR__.'/../serve.php';

final class Mail
{
}

final class Kernel extends Symfony\Component\HttpKernel\Kernel
{
    public function registerBundles(): iterable
    {
        return [new Symfony\Bundle\FrameworkBundle\FrameworkBundle()];
    }

    public function getProjectDir(): string
    {
        return __DIR__.'/dist';
    }

    public function registerContainerConfiguration(LoaderInterface $loader): void
    {
        $loader->load(__DIR__.'/application.yaml');
        $loader->load(__DIR__.'/dist/1.yaml');
        if ($this->environment === 'named') {
            $loader->load(__DIR__.'/dist/2.yaml');
        }
    }
}

$kernel = new Kernel($argv[1], false);
$kernel->boot();
$services = $kernel->getContainer();

serve(
    store: function () use ($services): void {
        $services->get('cache.app')->get('greeting', fn () => 'hello');
        $services->get('app.bus')->dispatch(new Mail());
    },
    clear: fn () => $services->get('cache.app')->clear(),
    withLock: function (Closure $work) use ($services): void {
        $lock = $services->get('app.lock_factory')->createLock('report');
        if ($lock->acquire()) {
            $work();
            $lock->release();
        }
    },
);
