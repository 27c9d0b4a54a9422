#!/usr/bin/env bash
# Installs what the tests use, as root on Debian. They compare attune with a real memcached, drive it with real
# clients, and look at the web page with a browser. Where something stays missing, the tests that need it skip and
# say so; only the race detector does not do without a C compiler.
# usage: deps.sh [servers]    with servers, only memcached and Redis
set -u

packages=(memcached redis-server)

# need notes its first argument as missing, unless one of its arguments is a program.
missing=()
need() {
	for program; do
		command -v "$program" >/dev/null && return
	done
	missing+=("$1")
}

need memcached
need redis-server valkey-server
if [ "${1-}" != servers ]; then
	packages+=(
		gcc libc6-dev libmemcached-tools python3-pymemcache python3-pylibmc python3-binary-memcached
		php-cli php-memcached php-memcache python3-memcache ruby ruby-dalli haproxy nginx chromium rpm
		nutcracker libspymemcached-java default-jdk-headless btrfs-progs sasl2-bin
	)
	for program in cc memccapable haproxy nginx php ruby rpm nutcracker javap mkfs.btrfs saslpasswd2; do
		need "$program"
	done
	need chromium chromium-browser google-chrome
	/usr/bin/python3 -c 'import pymemcache, pylibmc, memcache' 2>/dev/null || missing+=(pymemcache pylibmc python-memcached)
	php -r 'exit(class_exists("Memcache") ? 0 : 1);' 2>/dev/null || missing+=(php-memcache)
	php -r 'exit(class_exists("Memcached") ? 0 : 1);' 2>/dev/null || missing+=(php-memcached)
	ruby -e 'require "dalli"' 2>/dev/null || missing+=(dalli)
	[ -e /usr/share/java/spymemcached.jar ] || missing+=(spymemcached)
fi

if ((${#missing[@]} == 0)); then
	exit 0
fi
if command -v apt-get >/dev/null && [ "$(id -u)" = 0 ]; then
	apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" && exit 0
fi
echo "missing: ${missing[*]} (Debian: apt-get install ${packages[*]})"
