"""Commands don't lend their rights to whoever owns a directory, or has written a profile."""

import os
import tomllib
from pathlib import Path

import pytest

from harness.verdict import excuse

NOBODY = 65534


def test_root_is_sent_to_the_owner_of_a_directory_instead_of_following_its_links(deployment):
    if os.geteuid() != 0:
        excuse("this needs root")
    directory, victim = deployment.path("theirs"), deployment.path("victim")
    os.mkdir(directory)
    os.symlink(victim, f"{directory}/lock")
    os.mkdir(f"{directory}/roots")
    os.symlink(deployment.directory, f"{directory}/link")
    os.link(deployment.token_file, f"{directory}/token")
    os.chown(directory, NOBODY, NOBODY)

    for words in (
        ["cluster", "recover", "--data-dir", directory],
        ["token", "rotate", f"{directory}/token"],
        ["cluster", "recover", "--data-dir", deployment.path("ours"), "--save-inventory", f"{directory}/new"],
        ["cluster", "try", "--data-dir", directory],
        ["cluster", "recover", "--data-dir", f"{directory}/link/"],
        ["cluster", "recover", "--data-dir", f"{directory}/link/new"],
        ["cluster", "recover", "--data-dir", f"{directory}/roots"],
        ["security", "replace-ca", f"{directory}/token"],
        ["backup", "restore", "--from", "file:///absent", "--data-dir", directory],
    ):
        assert f"user {NOBODY} controls" in deployment.ouzel(*words).stderr, words
    assert not os.path.exists(victim)


def test_root_does_not_start_a_node_that_has_been_running_as_another_user(deployment):
    if os.geteuid() != 0:
        excuse("this needs root")
    directory = deployment.path("theirs")
    os.makedirs(f"{directory}/journals")
    os.chown(f"{directory}/journals", NOBODY, NOBODY)

    assert f"user {NOBODY} controls" in deployment.ouzel("serve", "--data-dir", directory).stderr
    assert os.listdir(directory) == ["journals"]


@pytest.mark.parametrize("field", ["token_file", "password_file", "bearer_file", "cert_file", "key_file"])
def test_an_imported_profile_cannot_name_a_file_with_credentials(deployment, field):
    profile = f'bootstrap = "127.0.0.1:1"\n[login]\n{field} = "{deployment.token_file}"\n'
    refused = deployment.ouzel("profile", "set", "theirs", "--import", "-", lines=profile)
    assert refused.returncode == 1 and "cannot name files" in refused.stderr


def test_an_imported_profile_does_not_get_a_password_that_is_meant_for_another_ca(deployment):
    lines = deployment.node(shards=1).run("profile", "export", "--for", "cli").splitlines(keepends=True)
    login = tomllib.loads("".join(lines))["login"]
    without_password = "".join(line for line in lines if not line.startswith("password"))
    assert deployment.ouzel("profile", "set", "theirs", "--import", "-", lines=without_password).returncode == 0
    Path(deployment.path("ca.pem")).write_text(login["authority"])

    password = {"OUZEL_PASSWORD": login["password"]}
    words = ["--profile", "theirs", "topic", "list"]
    assert deployment.ouzel(*words, environment=password).returncode == 0
    assert deployment.ouzel(*words, environment={**password, "OUZEL_CA_FILE": "ca.pem"}).returncode == 1
