//! The report of a node on its security. The tables are the layouts.

use crate::native::table::structures;

structures! {
    /// The security of one node.
    #[derive(Default)]
    SecurityReport: extensible = "security report" {
        /// The fingerprints of its cluster tokens. Empty if it has none.
        tokens: Vec<String>;
        /// Set if it refuses clients without TLS, a login or a permission.
        is_enforcing: bool;
        /// The time until the first of its certificates expires; negative if that has happened.
        certificate_seconds_left: Option<i64>;
        /// Sentences about files that it cannot load and about its certificates.
        warnings: Vec<String>;
        /// The clients that it has recently let pass, although they would fail under enforcement.
        violations: Vec<Violation>;
    }

    /// What a node knows about the progress of securing the cluster and of rotating its token.
    #[derive(Default)]
    SecurityDetails: extensible {
        /// The fingerprint of the token whose CA the node shows to clients. Empty if it has no token.
        ca: String;
        /// Set if its peer ports accept only nodes with the token.
        refuses_plain_links: bool;
        /// The SHA-256 of its users, ACLs and quotas. Empty without a token, and once security is enforced.
        access_digest: String;
        /// The clients that it has seen since a rotation has left it with the CA of an old token.
        ca_clients: Vec<CaClient>;
        /// The IP addresses that have refused the new CA in the last test.
        refusing_hosts: Vec<String>;
    }

    /// A client that has logged in after it has accepted a certificate of the cluster.
    #[derive(PartialOrd, Ord)]
    CaClient: extensible {
        principal: String, cut TEXT_BYTES_MAX;
        /// Set if the certificate was one of the new CA.
        trusts_new_ca: bool;
        /// Set if the client was seen only before the last test.
        is_earlier: bool;
        host: String, cut TEXT_BYTES_MAX;
        client_id: String, cut TEXT_BYTES_MAX;
    }

    /// One reason why a client would fail under enforcement.
    #[derive(PartialOrd, Ord)]
    Violation: extensible {
        /// The IP address of the client.
        host: String, cut TEXT_BYTES_MAX;
        client_id: String, cut TEXT_BYTES_MAX;
        principal: String, cut TEXT_BYTES_MAX;
        /// The thing that the client lacks, for people.
        lack: String, cut TEXT_BYTES_MAX;
        seconds_ago: u32;
    }
}
