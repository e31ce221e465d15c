//! The official Go client with its concurrency recipes works with both servers.

use sternpost_conformance::libraries::LibraryServer;
use sternpost_conformance::target::Kind;

#[test]
fn the_go_client_is_served() {
    for kind in [Kind::Sternpost, Kind::Etcd] {
        LibraryServer::plaintext(kind).try_library("clients/go");
    }
}
