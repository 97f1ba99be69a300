"""The settings that choose the strategies of shared subscriptions."""

import subprocess

import pytest
from broker import holdfast


def test_each_mistake_is_named_and_spaces_and_case_are_none(tmp_path, holdfast_only):
    file = tmp_path / "a.toml"
    file.write_text('mqtt.shared_strategies = ["a = Sticky", "a=hash_topic", "b=random", "$share/c=sticky"]')
    with pytest.raises(subprocess.CalledProcessError) as failure:
        holdfast("check-config", "--config", file)
    for text in ('"a" is named twice', '"b=random" is not NAME=STRATEGY', '"$share/c" is not a share name'):
        assert text in failure.value.stderr
    assert "Sticky" not in failure.value.stderr
