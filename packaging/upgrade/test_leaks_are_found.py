"""The test of leaks can fail: it finds each leak that 0.6.0 has."""

import os
import pathlib
import subprocess
from xml.etree import ElementTree

import pytest

OLD = os.environ["HOLDFAST_OLD"]
ROOT = pathlib.Path(__file__).parents[2]
LEAKS = {
    "test_a_user_that_was_removed_and_added_again",
    "test_a_token_for_another_service[audience]",
    "test_a_token_for_another_service[roles]",
    "test_a_token_for_another_service[rules]",
    "test_a_disabled_user_that_a_service_knows",
    "test_an_anonymous_client_beside_users_with_roles",
    "test_single_sign_on_by_an_address_that_nobody_has_verified",
    "test_an_operator_who_makes_a_user_to_read_with",
    "test_the_api_before_the_first_administrator",
    "test_a_node_of_another_unix_user",
    "test_a_slip_at_the_start_of_a_node_with_files[no --config]",
    "test_a_slip_at_the_start_of_a_node_with_files[HOLDFAST_ACCESS_ACLFILE]",
    "test_the_export",
    "test_the_password_of_a_database_on_another_machine",
    "test_a_token_and_its_data_on_a_network_without_tls",
}


def test_each_leak_of_0_6_0_is_found(tmp_path):
    if "0.6.0" not in subprocess.run([OLD, "--version"], capture_output=True, text=True, check=True).stdout:
        pytest.skip("the list is that of 0.6.0")
    report = tmp_path / "report.xml"
    subprocess.run([ROOT / "scripts/test/clients.sh", "leaks.py", "--junit-xml", report], env=os.environ | {"HOLDFAST_BIN": OLD},
                   capture_output=True, check=False)
    cases = list(ElementTree.parse(report).iter("testcase"))
    skipped = {case.get("name") for case in cases if case.find("skipped") is not None}
    failures = {case.get("name"): failure.get("message") for case in cases for failure in case.iter("failure")}
    assert failures and failures.keys() == LEAKS - skipped
    assert all(message.startswith("marked_site.Leak") for message in failures.values()), failures
