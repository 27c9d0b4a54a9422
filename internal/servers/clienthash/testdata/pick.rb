# Prints the servers that Dalli picks. See pickedBy in clients_test.go.
require 'dalli'

keys = $stdin.gets.split
$stdin.each_line do |line|
  ring = Dalli::Client.new(line.strip.split(',')).send(:ring)
  ring.servers.each { |server| server.define_singleton_method(:alive?) { true } } # so that it does not connect
  puts keys.map { |key| ring.servers.index(ring.server_for_key(key)) }.join(' ')
end
