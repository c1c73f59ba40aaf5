framework:
  cache:
    app: cache.adapter.redis
    default_redis_provider: '%env(REDIS_URL)%'
  messenger:
    transports: { mail: '%env(REDIS_URL)%/mail' }
    routing: { Mail: mail }

services:
  app.bus: { alias: Symfony\Component\Messenger\MessageBusInterface, public: true }
  app.lock_factory: { alias: Symfony\Component\Lock\LockFactory, public: true }
