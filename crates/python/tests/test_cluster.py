"""How a cluster is found. No test here connects to anything."""

import pytest

from tiebeam._cluster import Address, Cluster
from tiebeam.errors import ConfigurationError

CONTEXTS = """
current = "shop"

[contexts.shop]
addresses = ["http://shop-1.example:4000", "shop-2.example:4000"]
token = "sesame"
token_without_tls = true

[contexts.open]
addresses = ["open.example:4000"]
token_without_tls = true

[contexts.admin]
addresses = ["core-1.example"]
identity = "/etc/admin.pem"

[contexts.broken]
addresses = "core-1.example"
"""


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    for name in ["TIEBEAM_NODE", "TIEBEAM_CONTEXT", "TIEBEAM_TOKEN", "XDG_CONFIG_HOME"]:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    return tmp_path


@pytest.fixture
def contexts(home):
    file = home / ".config/tiebeam/contexts.toml"
    file.parent.mkdir(parents=True)
    file.touch(0o600)
    file.write_text(CONTEXTS)
    return file


def urls(cluster):
    return [str(address) for address in cluster.addresses]


def authorization(cluster):
    return cluster.headers(cluster.addresses[0]).get("Authorization")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("core-1:4001", ["http://core-1:4001"]),
        ("core-1", ["http://core-1:4000", "http://core-1:80"]),
        ("HTTPS://core-1/", ["https://core-1:443"]),
        ("ops.example/tiebeam/", ["http://ops.example:80/tiebeam"]),
        (" [::1]:4001, b:2\n", ["http://[::1]:4001", "http://b:2"]),
    ],
)
def test_addresses_are_parsed(text, expected):
    assert urls(Cluster.find(text)) == expected


@pytest.mark.parametrize("addresses", ["", [], "a b", "ftp://a", "a:0", "a:65536", "a..b", "a/?b", "http://ada:secret@a"])
def test_unfit_address_is_refused(addresses):
    with pytest.raises(ConfigurationError) as error:
        Cluster.find(addresses)
    assert "secret" not in str(error.value)


def test_default_is_the_cluster_of_tiebeam_dev(monkeypatch):
    monkeypatch.setenv("TIEBEAM_NODE", " ")
    assert Cluster.find().addresses == (Address("127.0.0.1", 4000, False),)


def test_each_source_goes_before_the_one_before_it(contexts, monkeypatch):
    assert urls(Cluster.find()) == ["http://shop-1.example:4000", "http://shop-2.example:4000"]

    monkeypatch.setenv("TIEBEAM_CONTEXT", "open")
    assert urls(Cluster.find()) == ["http://open.example:4000"]

    monkeypatch.setenv("TIEBEAM_NODE", "variable.example:1")
    assert urls(Cluster.find()) == ["http://variable.example:1"]
    assert urls(Cluster.find(context="local")) == ["http://127.0.0.1:4000"]
    assert urls(Cluster.find("given.example:1", context="local")) == ["http://given.example:1"]


def test_token_of_a_context_reaches_another_address_only_if_the_context_is_named(contexts):
    assert authorization(Cluster.find("other.example:1")) is None
    assert authorization(Cluster.find("other.example:1", context="shop")) == "Bearer sesame"


def test_token_comes_from_the_argument_then_the_context_then_the_variable(contexts, monkeypatch):
    monkeypatch.setenv("TIEBEAM_TOKEN", "variable\n")
    assert authorization(Cluster.find(token="given")) == "Bearer given"
    assert authorization(Cluster.find()) == "Bearer sesame"
    assert authorization(Cluster.find(context="local")) == "Bearer variable"

    monkeypatch.setenv("TIEBEAM_TOKEN", "tiebeam2-for-joining")
    assert authorization(Cluster.find(context="local")) is None


def test_token_goes_unencrypted_only_to_this_machine_or_with_permission(contexts, monkeypatch):
    Cluster.find("localhost:1,127.0.0.2:1,[::1]:1,[::ffff:127.0.0.1]:1,https://other.example", token="sesame")
    Cluster.find("other.example:1", token="sesame", token_without_tls=True)
    with pytest.raises(ConfigurationError, match="without encryption"):
        Cluster.find("localhost:1,localhost.example:1", token="sesame")

    monkeypatch.setenv("TIEBEAM_TOKEN", "of-another-cluster")
    with pytest.raises(ConfigurationError, match="without encryption"):
        Cluster.find(context="open")


def test_token_of_an_instance_goes_unencrypted_only_to_the_node_that_has_set_it(monkeypatch):
    monkeypatch.setenv("TIEBEAM_NODE", "http://host.docker.internal:4000/")
    monkeypatch.setenv("TIEBEAM_TOKEN", "tiebeam-instance-17-4-ab")
    assert authorization(Cluster.find()) == "Bearer tiebeam-instance-17-4-ab"
    with pytest.raises(ConfigurationError, match="without encryption"):
        Cluster.find("other.example:1")

    monkeypatch.setenv("TIEBEAM_TOKEN", "tiebeam-user-ab")
    with pytest.raises(ConfigurationError, match="without encryption"):
        Cluster.find()


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"context": "missing"}, "there is no context"),
        ({"context": "admin"}, "signs in with a certificate"),
        ({"context": "broken"}, "wrong type"),
        ({"token": "two\r\nlines"}, "has blanks"),
        ({"ca": "ca.pem"}, "doesn't begin with https://"),
        ({"addresses": "https://core-1.example", "ca": "missing.pem"}, "can't be read"),
    ],
)
def test_unfit_options_are_explained(contexts, arguments, reason):
    with pytest.raises(ConfigurationError, match=reason):
        Cluster.find(**arguments)


def test_file_that_others_can_read_is_refused(contexts):
    contexts.chmod(0o640)
    with pytest.raises(ConfigurationError, match="chmod 600"):
        Cluster.find()


def test_repr_hides_the_token():
    assert repr(Cluster.find("localhost:1", token="sesame")) == "Cluster(['http://localhost:1'])"
