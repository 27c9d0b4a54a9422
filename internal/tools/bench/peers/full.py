"""Makes the traces and the rows of full.sh. Keys are their ranks in a zipf law, as in `attune bench misses`."""

import itertools
import random
import statistics
import sys

EXPONENT = 0.99
LAST_LINE = "0,1,0,0,0,get,0"  # a trace without a get is rejected


def fill(keys, items, size):
    """Prints sets of the items that an LRU cache would hold after a long load, the least recently used first."""
    by_age = sorted(range(1, int(keys) + 1), key=lambda rank: random.expovariate(rank**-EXPONENT))
    sys.stdout.writelines(f"0,{rank},0,{size},0,set,0\n" for rank in reversed(by_age[: int(items)]))
    print(LAST_LINE)


def room(filled, size, gets, miss_ratio, *traces):
    """Writes traces of gets. A share of miss_ratio is of new keys, and the rest of those in the trace filled.

    It prints a trace that sets and deletes the new keys, so that the servers' page faults precede the measurement.
    """
    with open(filled) as lines:
        ranks = [int(line.split(",")[1]) for line in lines if ",set," in line]
    weights = list(itertools.accumulate(rank**-EXPONENT for rank in ranks))
    new = itertools.count(max(ranks) + 1)
    for name in traces:
        with open(name, "w") as trace:
            for rank in random.choices(ranks, cum_weights=weights, k=int(gets)):
                key = next(new) if random.random() < float(miss_ratio) else rank
                trace.write(f"0,{key},0,{size},0,get,0\n")
    added = range(max(ranks) + 1, next(new))
    sys.stdout.writelines(f"0,{key},0,{size},0,{verb},0\n" for verb in ("set", "delete") for key in added)
    print(LAST_LINE)


def row(capacity, *cells):
    """Prints a row. Each line of the input is a round: gets, misses, rejected sets, and nanoseconds of CPU."""
    rounds = [[float(field) for field in line.split()] for line in sys.stdin]
    rates = [(gets + misses) / cpu * 1e9 for gets, misses, _, cpu in rounds]
    gets, misses, rejected, _ = map(sum, zip(*rounds))
    rate = f"{statistics.median(rates):,.0f} ({min(rates):,.0f}-{max(rates):,.0f})"
    print("|", " | ".join([*cells, f"{misses / gets:.4f}", rate, f"{misses / int(capacity):.2f}", f"{rejected:.0f}"]), "|")


random.seed(1)
{"fill": fill, "room": room, "row": row}[sys.argv[1]](*sys.argv[2:])
