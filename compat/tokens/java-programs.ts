import { classpathFile, javaArgs } from '../java/java-client.ts';
import { exampleWith, type Program } from './worker.ts';

/* The programs around the manual's examples in Java. Each job runs in a thread of its own. */

const springImports = [
  'org.springframework.data.redis.connection.RedisConnectionFactory',
  'org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory',
  'org.springframework.data.redis.core.StringRedisTemplate',
  'org.springframework.data.redis.core.script.RedisScript',
];

const springMembers = `
  final RedisConnectionFactory locks = connect();

  RedisConnectionFactory connect() {
    var factory = new LettuceConnectionFactory("127.0.0.1", port);
    factory.start();
    return factory;
  }

  ${exampleWith('use/tokens.md', 'long readToken(')}`;

/** Returns the expression with which docs/use/frameworks.md creates a bean. */
function beanOf(type: string): string {
  const beans = exampleWith('use/frameworks.md', 'class LockConfig');
  const [, expression] = new RegExp(`return (new ${type}\\b.*);`).exec(beans) ?? [];
  if (expression === undefined) throw new Error(`docs/use/frameworks.md creates no ${type}`);
  return expression;
}

export const registry = javaProgram(
  [...springImports, 'org.springframework.integration.redis.util.RedisLockRegistry'],
  `${springMembers}
  final RedisLockRegistry lockRegistry = ${beanOf('RedisLockRegistry')};

  void job() {
    var lock = lockRegistry.obtain("report");
    lock.lock();
    try {
      ${exampleWith('use/tokens.md', 'renewLock(')}
      writeReport(token);
    } finally {
      lock.unlock();
    }
  }`,
);

export const shedLock = javaProgram(
  [
    ...springImports,
    'net.javacrumbs.shedlock.core.*',
    'net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider',
  ],
  `${springMembers}
  final LockProvider provider = ${beanOf('RedisLockProvider')};

  void job() {
    Runnable task = () -> {
      ${exampleWith('use/tokens.md', 'extendActiveLock(')}
      writeReport(token);
    };
    var lock = new LockConfiguration(Instant.now(), "report", Duration.ofMinutes(5), Duration.ZERO);
    new DefaultLockingTaskExecutor(provider).executeWithLock(task, lock);
  }`,
);

export function redisson(classpath = classpathFile): Program {
  const acquisition = `
    lock.lock();
    ${exampleWith('use/tokens.md', 'getCommandExecutor(')}`;
  return redissonProgram('getLock', acquisition, classpath);
}

export const fencedLock = redissonProgram('getFencedLock', 'long token = lock.lockAndGetToken();');

export const jedis = javaProgram(
  ['redis.clients.jedis.*'],
  `final HostAndPort address = new HostAndPort("127.0.0.1", port);
  final RedisClient locks = RedisClient.builder().hostAndPort(address).build();

  void job() {
    ${exampleWith('use/clients.md', 'new Jedis(')}
  }`,
);

function redissonProgram(getter: string, acquisition: string, classpath?: string): Program {
  const members = `
    final RedissonClient client = connect();

    RedissonClient connect() {
      var config = new org.redisson.config.Config();
      config.useSingleServer().setAddress("redis://127.0.0.1:" + port).setTimeout(30000)
          .setConnectTimeout(30000).setConnectionMinimumIdleSize(1);
      return org.redisson.Redisson.create(config);
    }

    void job() {
      var lock = client.${getter}("report");
      try {
        ${acquisition}
        writeReport(token);
      } finally {
        lock.unlock();
      }
    }`;
  const imports = [
    'org.redisson.Redisson',
    'org.redisson.api.*',
    'org.redisson.client.codec.StringCodec',
    'org.redisson.client.protocol.RedisCommand',
    'org.redisson.client.protocol.decoder.ObjectListReplayDecoder',
  ];
  return javaProgram(imports, members, classpath);
}

function javaProgram(imports: readonly string[], members: string, classpath?: string): Program {
  const source = `
    import java.time.*;
    import java.util.*;
    ${imports.map((name) => `import ${name};`).join('\n')}

    class Example {
      static int port;
      static final java.util.concurrent.Semaphore finish = new java.util.concurrent.Semaphore(0);

      public static void main(String[] args) {
        port = Integer.parseInt(args[0]);
        var example = new Example();
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
          if (lines.nextLine().equals("finish")) finish.release();
          else new Thread(example::run).start();
        }
        System.exit(0);
      }

      void run() {
        try {
          job();
          System.out.println("ok");
        } catch (RuntimeException failure) {
          System.out.println("failed " + failure);
        }
      }

      void writeReport(long token) {
        System.out.println("token " + token);
        finish.acquireUninterruptibly();
      }

      ${members}
    }`;
  const commandFor = (file: string) => [
    'java',
    '-XX:TieredStopAtLevel=1',
    ...javaArgs(classpath),
    file,
  ];
  return { fileName: 'Example.java', source, commandFor };
}
