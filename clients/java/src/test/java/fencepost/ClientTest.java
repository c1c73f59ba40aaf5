package fencepost;

import static fencepost.Server.MINUTE;
import static fencepost.Server.ONCE;
import static fencepost.Server.PATIENT;
import static fencepost.Server.SHARED;
import static fencepost.Server.SHORT_TTL;
import static fencepost.Server.eventually;
import static fencepost.Server.start;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import redis.clients.jedis.CommandObject;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.executors.CommandExecutor;
import redis.clients.jedis.params.SetParams;
import redis.clients.jedis.util.PrefixedKeyArgumentPreProcessor;
import redis.clients.jedis.util.SafeEncoder;

/** Tests what depends on the application's Jedis client. */
class ClientTest {
  private static final PrefixedKeyArgumentPreProcessor PREFIX =
      new PrefixedKeyArgumentPreProcessor("shop:");

  private final String name = Server.newName() + " Größe 日本\r\n";

  @ParameterizedTest
  @ValueSource(strings = {"address", "resp2", "setter", "sentinel"})
  void setNxAndThePackageExcludeEachOtherUnderPrefix(String setup) throws Exception {
    checkPrefix(SHARED, connectWithPrefix(setup));
  }

  @Test
  void prefixAlsoAppliesInClusterMode() throws Exception {
    var config = DefaultJedisClientConfig.builder().commandKeyArgumentPreProcessor(PREFIX).build();
    try (var server = new Server(3)) {
      checkPrefix(server,
          RedisClusterClient.builder().nodes(Set.of(server.address)).clientConfig(config).build());
    }
  }

  private void checkPrefix(Server server, UnifiedJedis client) throws Exception {
    try (client;
        var locks = new Locks(client)) {
      var key = (String) client.eval("return KEYS[1]", List.of(name), List.of());
      assertEquals("shop:" + name, key);
      var ifFree = SetParams.setParams().nx().px(600_000);
      try (var lease = locks.acquire(name, ONCE)) {
        assertEquals(lease.owner(), server.admin.get(key));
        assertEquals(List.of(new Holder(lease.owner(), lease.token())), locks.holders(name));
        assertNull(client.set(name, "library", ifFree));
      }
      assertEquals("OK", client.set(name, "library", ifFree));
      assertThrows(LockException.Taken.class, () -> locks.acquire(name));
      var names = List.of("{" + name + "}1", "{" + name + "}2");
      try (var _ = locks.acquireAll(names, ONCE)) {
        names.forEach(each -> assertNull(client.set(each, "library", ifFree)));
      }
    }
  }

  @Test
  void userWhoMayOnlyLockHasThePrefixAndPolls() throws Exception {
    var login = SHARED.user("+klock", "+kextend", "+kunlock");
    try (var client = SHARED.connect(login.commandKeyArgumentPreProcessor(PREFIX), 8);
        var locks = new Locks(client)) {
      SHARED.call("KLOCK", "shop:" + name, "rival", 3_000);
      var lease = locks.acquire(name, PATIENT);
      assertEquals(lease.owner(), SHARED.admin.get("shop:" + name));
      lease.close();
    }
  }

  @Test
  void lossNamesTheErrorThatHasCausedIt() throws Exception {
    try (var client = SHARED.connect(SHARED.user("+klock", "+kunlock"), 8)) {
      var lease = new Locks(client).acquire(name, ONCE.ttl(SHORT_TTL));
      assertTrue(lease.awaitLoss(MINUTE));
      var message = assertThrows(LockException.Lost.class, lease::close).getMessage();
      assertTrue(message.matches("(?si).*NOPERM.*kextend.*"), message);
    }
  }

  @Test
  void waitersAndTheirSubscriptionLeaveRoomInPoolOfTwo() throws Exception {
    var id = Server.newName();
    try (var client = SHARED.connect(DefaultJedisClientConfig.builder().clientName(id), 2)) {
      var locks = new Locks(client);
      var lease = locks.acquire(name, ONCE.ttl(SHORT_TTL));
      final var waiters = Stream.generate(
          () -> start(() -> locks.acquire(name, PATIENT).run(Lease::token))).limit(30).toList();
      SHARED.awaitWaiters(name, 30);
      eventually(() -> isSubscribed(id));
      try (var _ = client.getPool().getResource()) {
        assertFalse(lease.awaitLoss(SHORT_TTL));
      }
      lease.close();
      for (var waiter : waiters) {
        assertTrue(waiter.get() > lease.token());
      }
      locks.close();
      eventually(() -> !isSubscribed(id));
    }
  }

  @Test
  void callersInOnePipelineGetTheirOwnOutcomes() throws Exception {
    var login = SHARED.user("resetkeys", "~shop:free*", "~shop:taken*", "+klock", "+kunlock");
    try (var client = SHARED.connect(login.commandKeyArgumentPreProcessor(PREFIX), 2);
        var locks = new Locks(client)) {
      SHARED.call("KLOCK", "shop:taken" + name, "rival", 600_000);
      var kinds = List.of("free", "forbidden", "taken", "free again");
      var commands = kinds.stream().map(kind -> Client.command("KLOCK")
          .key(locks.client.keyOf(kind + name)).add(kind).add(600_000));
      List<CompletableFuture<Sender.Answer>> answers;
      final long borrowedCount = client.getPool().getBorrowedCount();
      synchronized (locks.sender) { // No worker can start meanwhile.
        answers = commands.map(command -> locks.sender.ask(
            Sender.Kind.ACQUISITION, name, LockOptions.NEVER_MS, command)).toList();
      }
      for (int at : List.of(0, 3)) {
        var holder = new Holder(kinds.get(at), (Long) Sender.await(answers.get(at)).reply());
        assertEquals(List.of(holder),
            Holder.readAll(SHARED.call("KGET", "shop:" + kinds.get(at) + name)));
      }
      assertThrows(LockException.Refused.class, () -> Sender.await(answers.get(1)));
      assertNull(Sender.await(answers.get(2)).reply());
      assertEquals(borrowedCount + 1, client.getPool().getBorrowedCount());
    }
  }

  @Test
  void noCommandBypassesCustomExecutor() throws Exception {
    var elsewhere = SHARED.connect(DefaultJedisClientConfig.builder().database(3), 8);
    var executor = new CommandExecutor() {
      @Override
      public <T> T executeCommand(CommandObject<T> command) {
        return elsewhere.executeCommand(command);
      }

      @Override
      public void close() {
        elsewhere.close();
      }
    };
    var builder = RedisClient.builder().hostAndPort(SHARED.address).commandExecutor(executor);
    try (var client = builder.build();
        var locks = new Locks(client)) {
      var keys = List.of(name + 1, name + 2);
      keys.forEach(key -> client.set(key, "rival"));
      var commands = keys.stream().map(key -> Client.command("KLOCK").key(key).add("me").add(9000));
      List<CompletableFuture<Sender.Answer>> answers;
      synchronized (locks.sender) { // No worker can start meanwhile.
        answers = commands.map(command -> locks.sender.ask(
            Sender.Kind.ACQUISITION, name, LockOptions.NEVER_MS, command)).toList();
      }
      for (var answer : answers) {
        assertNull(Sender.await(answer).reply());
      }
    }
  }

  @ParameterizedTest
  @EnumSource(names = {"ACQUISITION", "EXTENSION"})
  void silentCommandHoldsUpNoExtensionAndNoRepetition(Sender.Kind kind) throws Exception {
    try (var client = SHARED.connect(DefaultJedisClientConfig.builder().timeoutMillis(0), 8);
        var locks = new Locks(client)) {
      client.getPool().addObjects(8);
      CompletableFuture<Sender.Answer> silent;
      CompletableFuture<Sender.Answer> next;
      synchronized (locks.sender) {
        var pop = Client.command("BLPOP").key(name).add(0);
        silent = locks.sender.ask(kind, name, LockOptions.NEVER_MS, pop);
        next = locks.sender.ask(kind, name, LockOptions.NEVER_MS, Client.command("PING"));
      }
      long askedAtMs = Machine.nowMs(); // Both first copies have their times by now.
      boolean wasRepeated = Sender.await(next).sentAtMs() > askedAtMs;
      assertEquals(kind == Sender.Kind.ACQUISITION, wasRepeated);
      assertTrue(silent.cancel(false));
      SHARED.call("RPUSH", name, 1, 2, 3, 4);
    }
  }

  @Test
  void fullPoolIsNamedWithItsSetting() throws Exception {
    try (var client = SHARED.connect(DefaultJedisClientConfig.builder(), 1)) {
      var locks = new Locks(client);
      var lease = locks.acquire(name, ONCE.ttl(SHORT_TTL));
      try (var _ = client.getPool().getResource()) {
        var outage = assertThrows(LockException.Outage.class, () -> locks.acquire(name + "2"));
        assertTrue(outage.getMessage().contains("maxTotal"), outage.getMessage());
      }
      var loss = assertThrows(LockException.Lost.class, lease::close);
      assertTrue(loss.getMessage().contains("maxTotal"), loss.getMessage());
      locks.close();
      eventually(() -> !SHARED.admin.exists(name + "2"));
    }
  }

  @Test
  void cancelledCallersDoNotWaitForFrozenNode() throws Exception {
    var config = DefaultJedisClientConfig.builder().timeoutMillis(0);
    try (var server = new Server(1);
        var client = server.connect(config, 8)) {
      var locks = new Locks(client);
      final var lease = locks.acquire(name, ONCE);
      var ending = new CompletableFuture<InterruptedException>();
      var waiter = start(() -> ending.complete(
          assertThrows(InterruptedException.class, () -> locks.acquire(name, PATIENT))));
      server.awaitWaiters(name, 1);
      server.signal("STOP");
      try {
        waiter.cancel(true);
        ending.get();
        assertThrows(InterruptedException.class, () -> lease.run(_ -> {
          throw new InterruptedException();
        }));
      } finally {
        server.signal("CONT");
      }
      locks.close();
      assertEquals(Set.of(), server.admin.keys("*"));
      assertEquals(List.of(), server.call("KWAITERS", name));
    }
  }

  @Test
  void interruptedBlockLeavesItsReleaseToTheBackground() throws Exception {
    var config = DefaultJedisClientConfig.builder().timeoutMillis(0);
    try (var server = new Server(1);
        var client = server.connect(config, 8);
        var locks = new Locks(client)) {
      var lease = locks.acquire(name, ONCE);
      server.signal("STOP");
      final long beganAtMs = Machine.nowMs();
      FutureTask<Long> next;
      try {
        assertThrows(InterruptedException.class, () -> {
          try (lease) {
            throw new InterruptedException();
          }
        });
        next = start(() -> locks.acquire(name).run(Lease::token));
      } finally {
        server.signal("CONT");
      }
      assertTrue(Machine.nowMs() - beganAtMs < Call.RELEASE_MS / 2);
      assertTrue(next.get() > lease.token());
    }
  }

  private static boolean isSubscribed(String clientName) {
    return SafeEncoder.encode((byte[]) SHARED.call("CLIENT", "LIST")).lines()
        .anyMatch(line -> line.contains("name=" + clientName) && line.contains(" sub=1"));
  }

  private static UnifiedJedis connectWithPrefix(String setup) {
    var plain = DefaultJedisClientConfig.builder().build();
    var config = DefaultJedisClientConfig.builder().commandKeyArgumentPreProcessor(PREFIX);
    var nodes = Set.of(SHARED.address);
    return switch (setup) {
      case "address" -> SHARED.connect(config, 8);
      case "resp2" -> SHARED.connect(config.resp2(), 8);
      case "sentinel" -> RedisSentinelClient.builder().masterName("mymaster").sentinels(nodes)
          .sentinelClientConfig(plain).clientConfig(config.build()).build();
      default -> {
        var client = RedisClient.create(SHARED.address);
        client.setKeyArgumentPreProcessor(PREFIX);
        yield client;
      }
    };
  }
}
