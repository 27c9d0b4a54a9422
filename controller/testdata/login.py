"""Clients in Python log in, by SASL or memcached's text authentication, and speak TLS if they can."""

import ssl
import sys

client, plain, secure, ca = sys.argv[1:]
context = ssl.create_default_context(cafile=ca)


def check(c):
    c.set("k", "v")
    assert c.get("k") in ("v", b"v"), c.get("k")


def refused(c):
    try:
        value = c.get("k")
    except Exception:
        return
    assert value is None, value


if client == "pymemcache":
    from pymemcache.client.base import Client

    for c in Client(("127.0.0.1", int(plain))), Client(("127.0.0.1", int(secure)), tls_context=context):
        refused(c)
        c.set("login", "user secret", noreply=False)
        check(c)
elif client == "pylibmc":
    import pylibmc

    check(pylibmc.Client(["127.0.0.1:" + plain], binary=True, username="user", password="secret"))
    refused(pylibmc.Client(["127.0.0.1:" + plain], binary=True, username="user", password="wrong"))
elif client == "bmemcached":
    import bmemcached

    check(bmemcached.Client(("127.0.0.1:" + plain,), "user", "secret"))
    check(bmemcached.Client(("127.0.0.1:" + secure,), "user", "secret", tls_context=context))
    refused(bmemcached.Client(("127.0.0.1:" + plain,), "user", "wrong"))
print("ok")
