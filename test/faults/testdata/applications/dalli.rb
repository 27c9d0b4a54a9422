require "dalli"

Dalli.logger.level = Logger::FATAL
client = Dalli::Client.new(ARGV[1..], down_retry_delay: 1, socket_timeout: ARGV[0].to_i)
$stdout.sync = true
$stdin.each_line do |line|
  verb, key, value = line.split
  result = case verb
           when "set" then client.set(key, value, 0, raw: true)
           when "multi" then client.get_multi(key.split(",")).map { |item| item.join("=") }.join(" ")
           else client.public_send(verb, key)
           end
  puts result ? "ok #{result}" : "miss"
rescue StandardError => e
  puts "failed #{e.message.inspect}"
end
