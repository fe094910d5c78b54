//! The report of a node on its security. The tables are the layouts.

use crate::native::table::structures;

structures! {
    /// The security of one node.
    #[derive(Default)]
    SecurityReport = "security report" {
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

    /// One reason why a client would fail under enforcement.
    #[derive(PartialOrd, Ord)]
    Violation {
        /// The IP address of the client.
        host: String, cut TEXT_BYTES_MAX;
        client_id: String, cut TEXT_BYTES_MAX;
        principal: String, cut TEXT_BYTES_MAX;
        /// The thing that the client lacks, for people.
        lack: String, cut TEXT_BYTES_MAX;
        seconds_ago: u32;
    }
}
