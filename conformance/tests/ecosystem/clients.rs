//! Runs unmodified client libraries in many languages against both servers. Each library connects
//! first without authentication, then with a certificate and a password. Each program is in a
//! directory below `clients/`.

use crate::breaks::assert_cache_follows;
use sternpost_conformance::libraries::LibraryServer;
use sternpost_conformance::target::Kind;

#[test]
fn the_official_go_client_is_served() {
    serve("clients/go");
}

#[test]
fn the_go_client_3_3_is_served() {
    serve("clients/go33");
}

#[test]
fn the_go_client_3_5_0_is_served() {
    serve("clients/go35");
}

#[test]
fn etcdctl_3_4_is_served_on_a_socket_file() {
    for kind in [Kind::Etcd, Kind::Sternpost] {
        LibraryServer::on_a_socket(kind).try_library("clients/etcdctl34");
    }
}

#[test]
fn the_rust_client_is_served() {
    serve("clients/rust");
}

#[test]
fn the_python_client_and_patroni_are_served() {
    serve("clients/python");
}

#[test]
fn the_java_client_is_served() {
    serve("clients/java");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_client_is_served_also_after_a_restore_and_a_promotion() {
    // This also installs the library.
    serve("clients/node");
    assert_cache_follows("node", "clients/node/cache.cjs").await;
}

#[test]
fn the_calls_of_apisix_are_served() {
    serve("clients/apisix");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watch_of_apisix_goes_on_after_a_restore_and_a_promotion() {
    assert_cache_follows("python3", "clients/apisix/cache.py").await;
}

/// Runs the program against etcd first. A failure there means that the test program is wrong.
fn serve(library: &str) {
    for kind in [Kind::Etcd, Kind::Sternpost] {
        LibraryServer::plaintext(kind).try_library(library);
        LibraryServer::with_tls(kind).try_library(library);
    }
}
