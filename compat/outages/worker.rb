# frozen_string_literal: true

# The worker for redis-rb; worker.ts describes its interface.

require "redis"

RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end"

_library, mode, ports, username, password = ARGV
login = { username: username, password: password }.compact
nodes = ports.split(",").map { |port| { host: "127.0.0.1", port: Integer(port), **login } }
target = mode == "Sentinel" ? { url: "redis://mymaster", sentinels: nodes, **login } : nodes.first
# The default timeout is the five seconds that the guide asks for.
redis = Redis.new(db: 3, **target)

$stdout.sync = true
$stdin.each_line(chomp: true) do |request|
  call, name = request.split
  if call == "acquire"
    redis.set(name, Process.pid, nx: true, ex: 600) or raise "the lock is held"
  else
    redis.eval(RELEASE, keys: [name], argv: [Process.pid])
  end
  puts "ok #{request}"
rescue StandardError => e
  puts "failed #{request} #{e.inspect}"
end
