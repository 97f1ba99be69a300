#!/usr/bin/env python3
"""Writes the tables of docs/internals/conformance.md from mqtt.tsv, which has a row for each statement of MQTT 3.1.1 and 5.0.

    scripts/test/conformance.py            checks the rows, writes the page, and prints the totals
    scripts/test/conformance.py --check    writes nothing; exit code 1 if a row is missing or wrong, or the page is old

A row says in its last column which tests prove the statement (names without `test_`, separated by spaces), or `open`, or
after a dash why no test can show it. Lines with `3.1` list what 3.1 has otherwise, and lines with `option` what a broker may
leave out.
"""

import collections
import os
import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
TABLE, PAGE = ROOT / "docs/internals/mqtt.tsv", ROOT / "docs/internals/conformance.md"
# The sections of each specification that have numbered statements, and the highest number in each.
NUMBERS = {
    "3.1.1": """1.5.3 3, 2.2.2 2, 2.3.1 7, 3.1.0 2, 3.1.2 24, 3.1.3 11, 3.1.4 5, 3.2.0 1, 3.2.2 6, 3.3.1 12, 3.3.2 3,
        3.3.4 1, 3.3.5 2, 3.6.1 1, 3.8.1 1, 3.8.3 4, 3.8.4 6, 3.9.3 2, 3.10.1 1, 3.10.3 2, 3.10.4 6, 3.12.4 1, 3.14.1 1,
        3.14.4 3, 4.1.0 2, 4.3.1 1, 4.3.2 2, 4.3.3 2, 4.4.0 1, 4.5.0 2, 4.6.0 6, 4.7.1 3, 4.7.2 1, 4.7.3 4, 4.8.0 2,
        6.0.0 4, 7.0.0 2, 7.1.1 1, 7.1.2 1""",
    "5.0": """1.5.4 3, 1.5.5 1, 1.5.7 1, 2.1.3 1, 2.2.1 6, 2.2.2 1, 3.1.0 2, 3.1.2 30, 3.1.3 12, 3.1.4 6, 3.2.0 2,
        3.2.2 22, 3.3.1 13, 3.3.2 20, 3.3.4 10, 3.4.2 3, 3.5.2 3, 3.6.1 1, 3.6.2 3, 3.7.2 3, 3.8.1 1, 3.8.3 5, 3.8.4 8,
        3.9.2 2, 3.9.3 2, 3.10.1 1, 3.10.3 2, 3.10.4 6, 3.11.2 2, 3.11.3 2, 3.12.4 1, 3.14.0 1, 3.14.1 1, 3.14.2 4,
        3.14.4 3, 3.15.1 1, 3.15.2 3, 4.1.0 2, 4.2.0 1, 4.3.1 1, 4.3.2 5, 4.3.3 13, 4.4.0 2, 4.5.0 2, 4.6.0 6, 4.7.0 1,
        4.7.1 2, 4.7.2 1, 4.7.3 4, 4.8.2 6, 4.9.0 3, 4.12.0 7, 4.12.1 2, 4.13.1 1, 4.13.2 1, 6.0.0 4""",
}
UNUSED = {("5.0", "2.2.1-1")}  # a number that the specification skips

Row = collections.namedtuple("Row", "version statement binds says proof")


def read_table():
    lines = TABLE.read_text().splitlines()
    return [Row(*line.split("\t")) for line in lines[1:]]


def test_names():
    """Names of all tests in Rust and Python, without the prefix `test_`."""
    found = set()
    for folder, folders, files in os.walk(ROOT):
        folders[:] = [name for name in folders if name != "target" and not name.startswith(".")]
        for name in files:
            if name.endswith(".rs"):
                text = pathlib.Path(folder, name).read_text()
                found.update(re.findall(r"#\[test\]\s*(?:#\[.*\]\s*)*fn (\w+)", text))
            elif name.endswith(".py"):
                text = pathlib.Path(folder, name).read_text()
                found.update(re.findall(r"^def test_(\w+)", text, re.MULTILINE))
    return found


def faults(rows):
    """Errors in the table, one sentence for each."""
    wanted = collections.Counter()
    for version, sections in NUMBERS.items():
        for section, last in (part.split() for part in sections.split(",")):
            wanted.update((version, f"{section}-{number}") for number in range(1, int(last) + 1))
    wanted.subtract(UNUSED)
    wanted.subtract((row.version, row.statement) for row in rows if row.version in NUMBERS)
    for (version, statement), missing in sorted(wanted.items()):
        if missing:
            yield f"MQTT {version} {statement} has {'no row' if missing > 0 else 'a row too many'}"
    known = test_names()
    for row in rows:
        if not row.proof.startswith("-") and row.proof != "open":
            for name in set(row.proof.split()) - known or ([] if row.proof else ["that it should name"]):
                yield f"MQTT {row.version} {row.statement}: there is no test {name}"


def proof(row):
    if row.proof.startswith("-"):
        return row.proof[1:].strip()
    return ", ".join(f"`{name}`" for name in row.proof.split()) if row.proof != "open" else "open"


def table(titles, lines):
    return ["| " + " | ".join(cells) + " |" for cells in [titles, ["---"] * len(titles), *lines]]


def totals(rows):
    lines = []
    for version in NUMBERS:
        own = [row for row in rows if row.version == version]
        server = [row for row in own if row.binds != "client"]
        tested = lambda rows: sum(not row.proof.startswith("-") and row.proof != "open" for row in rows)
        cells = (len(own), len(server), tested(server), sum(row.proof.startswith("-") for row in server),
                 sum(row.proof == "open" for row in server), len(own) - len(server), tested(own) - tested(server))
        lines.append([version, *map(str, cells)])
    return table(["MQTT", "statements", "bind a server", "of these with a test", "not to be seen", "open",
                  "bind clients alone", "of these with a test"], lines)


def sections(rows):
    """The parts of the page by their names."""
    own = lambda version: [row for row in rows if row.version == version]
    parts = {"totals": totals(rows)}
    for version in NUMBERS:
        lines = [[row.statement, row.binds, row.says, proof(row)] for row in own(version)]
        parts[version] = table(["statement", "binds", "in short", "shown by"], lines)
    parts["3.1"] = table(["subject", "in 3.1", "shown by"], [[row.statement, row.says, proof(row)] for row in own("3.1")])
    lines = [[row.statement, row.binds, row.says, proof(row)] for row in own("option")]
    parts["options"] = table(["feature", "", "", "shown by"], lines)
    return parts


def replace(page, name, lines):
    """The page with another text between the two marks of this name."""
    begin, end = f"<!-- {name}: written by a script -->\n", f"<!-- end of {name} -->"
    before, rest = page.split(begin)
    return before + begin + "\n" + "\n".join(lines) + "\n\n" + end + rest.split(end)[1]


def main():
    rows = read_table()
    found = list(faults(rows))
    page = PAGE.read_text()
    new = page
    for name, lines in sections(rows).items():
        new = replace(new, name, lines)
    if "--check" in sys.argv:
        found += ["docs/internals/conformance.md is older than mqtt.tsv: run ./just conformance"] if new != page else []
    else:
        PAGE.write_text(new)
        print("\n".join(totals(rows)))
    print("\n".join(found), file=sys.stderr)
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
