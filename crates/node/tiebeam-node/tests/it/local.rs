//! Tests the preparation of local clusters.

use std::os::unix::fs::PermissionsExt as _;

use std::net::{TcpListener, UdpSocket};

use tiebeam_node::local::{self, LocalError, Ports};

/// Fails if a second process can't use a local cluster while its nodes run, because their ports are in use.
#[test]
fn cluster_is_found_while_its_nodes_run() {
    let dir = tempfile::tempdir().unwrap();
    let lay_out = |cores, edges| local::lay_out(dir.path(), cores, edges, Ports::Free, |_| String::new());
    assert_eq!(local::laid_out(dir.path()), None);
    let first = lay_out(1, 1).unwrap();
    assert_eq!(local::laid_out(dir.path()), Some((1, 1)));
    let _listening: Vec<_> =
        first.iter().map(|node| (TcpListener::bind(node.http).unwrap(), UdpSocket::bind(node.quic).unwrap())).collect();
    assert_eq!(lay_out(1, 1).unwrap(), first);

    let more = lay_out(1, 2).unwrap();
    assert_eq!(more[..2], first);
    assert_eq!(more[2].http.ip(), first[0].http.ip());
    assert!(matches!(first[0].check_ports(), Err(LocalError::InUse { what: "http", .. })));
    assert!(more[2].check_ports().is_ok());
}

/// Fails if an edge gets the id of a core, since its certificate would name another node.
#[test]
fn other_number_of_cores_is_refused_where_edges_have_the_next_ids() {
    let dir = tempfile::tempdir().unwrap();
    let lay_out = |cores| local::lay_out(dir.path(), cores, 1, Ports::Free, |_| String::new());
    lay_out(1).unwrap();
    let error = lay_out(3).unwrap_err();
    assert!(matches!(error, LocalError::Id { found: 2, id: 4, .. }), "{error:?}");
    assert!(error.to_string().contains("holds node edge-1 with id 2, not 4"), "{error}");
}

#[test]
fn only_the_owner_can_read_files_with_the_cookie() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = local::lay_out(dir.path(), 1, 0, Ports::Free, |_| String::new()).unwrap();
    for path in [&dir.path().join("cookie"), &nodes[0].config] {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }
}

#[test]
fn only_a_dropped_edit_of_a_configuration_is_logged() {
    let dir = tempfile::tempdir().unwrap();
    let lay_out = |sections: &str| {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
        let _default = tracing::subscriber::set_default(subscriber);
        local::lay_out(dir.path(), 1, 0, Ports::Free, |_| sections.to_owned()).unwrap();
        std::fs::read_to_string(log.path()).unwrap()
    };
    assert_eq!(lay_out("[apps.shop]\n"), "");
    assert_eq!(lay_out(""), "");

    let path = dir.path().join("core-1.toml");
    let generated = std::fs::read_to_string(&path).unwrap();
    assert!(generated.starts_with("# This file is generated"), "{generated}");
    std::fs::write(&path, format!("{generated}[apps.mail]\n")).unwrap();

    let log = lay_out("");
    assert!(log.contains("the edit is dropped") && log.contains("core-1.toml"), "{log}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), generated);
}
