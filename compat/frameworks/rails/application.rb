# A Rails application with Sidekiq. ../page-suite.ts has the protocol.

require "rails"
require "active_job/railtie"
require "sidekiq"

# Sidekiq 6.4 uses calls that redis-rb 4.8 deprecates.
Redis.silence_deprecations = true

class Shop < Rails::Application
  config.root = "#{__dir__}/dist"
  config.eager_load = false
  config.logger = Logger.new($stderr)
  config.log_level = :error
  config.cache_store = :redis_cache_store, { url: ENV.fetch("REDIS_URL") }
  config.active_job.queue_adapter = :sidekiq
  initializer("locks") { load "#{__dir__}/dist/1.ruby" }
end
Shop.initialize!

class MailJob < ActiveJob::Base
  queue_as :mail
end

# The cache store hides errors, which would pass for a held lock.
def LOCK_CACHE.handle_exception(exception:, **) = raise(exception)

LOCK_CALLS = {
  "pool" => {
    "lock" => -> { LOCKS.with { |redis| redis.set("report", SecureRandom.uuid, nx: true, ex: 300) } },
    "unlock" => -> { LOCKS.with { |redis| redis.del("report") } }
  },
  "cache" => {
    "lock" => -> { LOCK_CACHE.write("report", true, unless_exist: true, expires_in: 300) },
    "unlock" => -> { LOCK_CACHE.delete("report") }
  }
}
CALLS = {
  "ready" => -> { true },
  "store" => -> { Rails.cache.write("greeting", "hello") && MailJob.perform_later },
  "clear" => -> { Rails.cache.clear },
  **LOCK_CALLS.fetch(ARGV[0])
}

$stdout.sync = true
$stdin.each_line { |line| puts CALLS.fetch(JSON.parse(line).first).call.present? }
