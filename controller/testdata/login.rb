# Dalli logs in by SASL, with and without TLS.
require "dalli"

Dalli.logger.level = Logger::ERROR
plain, secure, ca = ARGV
context = OpenSSL::SSL::SSLContext.new
context.set_params(ca_file: ca)
login = { username: "user", password: "secret" }
[Dalli::Client.new("127.0.0.1:#{plain}", login), Dalli::Client.new("127.0.0.1:#{secure}", login.merge(ssl_context: context))].each do |c|
  c.set("k", "v")
  abort "got #{c.get("k")}" unless c.get("k") == "v"
end
begin
  Dalli::Client.new("127.0.0.1:#{plain}", username: "user", password: "wrong").get("k")
  abort "a wrong password is accepted"
rescue Dalli::DalliError
  puts "ok"
end
