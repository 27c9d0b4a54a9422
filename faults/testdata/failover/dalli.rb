require "dalli"

client = Dalli::Client.new(ARGV)
Dalli.logger.level = Logger::FATAL
keys = (0...30).map { |i| "dalli#{i}" }
keys.each { |key| client.set(key, key) }
puts "ready"
$stdout.flush
$stdin.gets
40.times do
  failed = keys.count do |key|
    client.get(key) != key
  rescue StandardError
    true
  end
  puts failed
  $stdout.flush
  sleep 0.05
end
