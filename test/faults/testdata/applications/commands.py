import sys

timeout = int(sys.argv[1])
servers = sys.argv[2:]


def serve(**commands):
    """Executes the lines of the input. A command returns the line of its result."""
    for line in sys.stdin:
        verb, *arguments = line.split()
        try:
            result = commands[verb](*arguments)
        except Exception as error:
            result = f"failed {error!r}"
        print(result, flush=True)


def found(value):
    if value is None:
        return "miss"
    return f"ok {value.decode() if isinstance(value, bytes) else value}"


def listed(items):
    return "ok " + " ".join(f"{key}={value.decode()}" for key, value in items.items())
