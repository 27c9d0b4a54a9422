require "dalli"

Dalli.logger.level = Logger::FATAL
client = Dalli::Client.new(ARGV[1..], down_retry_delay: 1, socket_timeout: ARGV[0].to_i)
$stdout.sync = true
$stdin.each_line do |line|
  verb, key, value = line.split
  result = verb == "set" ? client.set(key, value, 0, raw: true) : client.public_send(verb, key)
  puts result ? "ok #{result}" : "miss"
rescue StandardError => e
  puts "failed #{e.message.inspect}"
end
