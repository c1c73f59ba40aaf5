# frozen_string_literal: true

# Runs the lock recipe from the Redis documentation with redis-rb. The protocol is described in
# compat/adapters/lock-driver.ts. With the argument --cluster, redis-rb runs in cluster mode.

require "json"
require "redis"
require "securerandom"

POLL_SECONDS = 0.01
CLUSTER = ARGV.include?("--cluster")

EXTEND_SCRIPT = <<~LUA
  if redis.call('GET', KEYS[1]) == ARGV[1] then
    return redis.call('PEXPIRE', KEYS[1], ARGV[2])
  end
  return 0
LUA

RELEASE_SCRIPT = <<~LUA
  if redis.call('GET', KEYS[1]) == ARGV[1] then
    return redis.call('DEL', KEYS[1])
  end
  return 0
LUA

HeldLock = Struct.new(:redis, :name, :owner) do
  def extend_by(ttl_ms)
    redis.eval(EXTEND_SCRIPT, keys: [name], argv: [owner, ttl_ms]) == 1
  end

  def release
    redis.eval(RELEASE_SCRIPT, keys: [name], argv: [owner]) == 1
  end
end

# The sessions and locks that the test refers to by number.
class Handles
  def initialize
    @values = {}
    @mutex = Mutex.new
  end

  def add(value)
    @mutex.synchronize do
      @values[@values.size + 1] = value
      @values.size
    end
  end

  def [](handle)
    @mutex.synchronize { @values.fetch(handle) }
  end
end

SESSIONS = Handles.new
LOCKS = Handles.new

def connect(host, port)
  url = "redis://#{host}:#{port}"
  redis = CLUSTER ? Redis.new(cluster: [url]) : Redis.new(url: url)
  redis.ping
  redis
end

def acquire(redis, name, ttl_ms, wait_ms)
  owner = SecureRandom.uuid
  deadline = now_ms + wait_ms
  until redis.set(name, owner, nx: true, px: ttl_ms)
    return nil if now_ms >= deadline

    sleep POLL_SECONDS
  end
  LOCKS.add(HeldLock.new(redis, name, owner))
end

def now_ms
  Process.clock_gettime(Process::CLOCK_MONOTONIC, :millisecond)
end

def run(request)
  case request["call"]
  when "open" then SESSIONS.add(connect(request["host"], request["port"]))
  when "acquire"
    acquire(SESSIONS[request["session"]], *request.values_at("name", "ttlMs", "waitMs"))
  when "extend" then LOCKS[request["lock"]].extend_by(request["ttlMs"])
  when "release" then LOCKS[request["lock"]].release
  when "close"
    SESSIONS[request["session"]].close
    nil
  else raise ArgumentError, "unknown call: #{request['call']}"
  end
end

def answer(request)
  { id: request["id"], result: run(request) }
rescue StandardError => e # The test decides whether this is a failure.
  { id: request["id"], error: "#{e.class}: #{e.message}" }
end

$stdout.sync = true
OUTPUT = Mutex.new

$stdin.each_line do |line|
  Thread.new do
    reply = JSON.generate(answer(JSON.parse(line)))
    OUTPUT.synchronize { puts reply }
  end
end
