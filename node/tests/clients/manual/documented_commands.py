"""Each `holdfast` command of README.md and docs/ names only subcommands and flags that the program has."""

import functools
import pathlib
import re
import shlex

import pytest
from broker import holdfast

ROOT = pathlib.Path(__file__).parents[4]
PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.M | re.S)
# What stands before the arguments. Users, containers and namespaces are called holdfast too.
PROGRAM = re.compile(
    r"(\w+=\S* )*(sudo |runuser -u holdfast -- )?(\S*/)?holdfast"
    r"|kubectl .* -- holdfast"
    r"|docker (.* )?exec (-\S+ )*[^-]\S* holdfast"
    r"|docker (run|create) ((-d|--rm|--read-only) |-\S+ [^-]\S* )*holdfast"
)


@functools.cache
def definition(*path):
    """The subcommands of a command, and for each of its flags whether it takes a value. The source is `-h`."""
    text = holdfast(*path, "-h")
    # The program lists its own commands under several headings, and `help` in a sentence.
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0] if path else text.partition("\nOptions:\n")[0]
    subcommands = re.findall(r"^  (\S+)", listed, re.M)
    options = re.findall(r"^  (?:(-\w), |    )(--[\w-]+)( <)?", text, re.M)
    return subcommands, {flag: bool(value) for *flags, value in options for flag in flags if flag}


def shell_lines(page):
    """The lines of shell blocks, and code in sentences that begins with the program."""
    for language, block in BLOCK.findall(page):
        if language == "sh":
            yield from block.replace("\\\n", " ").splitlines()
    yield from re.findall(r"`(holdfast\s[^`]+)`", BLOCK.sub("", page))


def commands(page):
    """The arguments of each call of the program in a Markdown text."""
    for line in shell_lines(page):
        if not re.search(r"holdfast\s", line):
            continue
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        before, arguments = [], None
        for word in [*lexer, ";"]:
            if re.fullmatch(r"[();<>|&]+", word):
                if arguments:
                    yield arguments
                before, arguments = [], None
            elif arguments is not None:
                arguments.append(word)
            else:
                before.append(word)
                arguments = [] if PROGRAM.fullmatch(" ".join(before)) else None


def unknown_word(arguments):
    """The first subcommand or flag that the program does not have, or None."""
    path, words = [], iter(arguments[1:] if arguments[0] == "help" else arguments)
    for word in words:
        subcommands, flags = definition(*path)
        if word.startswith("-"):
            flag, equals, _ = word.partition("=")
            if flag not in flags:
                return flag
            if flags[flag] and not equals:
                next(words, None)
        elif word in subcommands:
            path.append(word)
        elif subcommands:
            return word
    return None


def test_the_pages_name_only_subcommands_and_flags_that_exist():
    found = [(page.name, arguments) for page in PAGES for arguments in commands(page.read_text())]
    assert len(found) > 100, "the test does not find the commands"
    mistakes = [f"{page}: no {word} in `holdfast {shlex.join(arguments)}`"
                for page, arguments in found if (word := unknown_word(arguments))]
    assert not mistakes, "\n".join(mistakes)


@pytest.mark.parametrize("line, word", [
    ("export T=$(kubectl -n holdfast exec holdfast-0 -- holdfast token new b --valid-for 1h)", "--valid-for"),
    ("docker exec holdfast holdfast user create ann", "create"),
    ("docker run -d --name holdfast --read-only holdfast backup --to x", "--to"),
    ("systemctl stop holdfast && A=b ./bin/holdfast start \\\n  --port=1", "--port"),
    ("holdfast messages 'kelp/#' --from -1h --for 1h  # it's a flag of another command", "--for"),
])
def test_a_wrong_command_is_found(line, word):
    assert [unknown_word(arguments) for arguments in commands(f"```sh\n{line}\n```\n")] == [word]
