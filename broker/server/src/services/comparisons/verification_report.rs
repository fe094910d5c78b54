//! The report of a verification, which the admin server polls until it is done.

use ouzel_protocol::peer::Difference;

/// The most partitions that a report names.
const FINDING_COUNT_MAX: usize = 1_000;

/// The progress of a verification, and its result.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct VerificationReport {
    pub id: u64,
    pub is_done: bool,
    /// Whether the verification is done, has compared all replicas, and has found no difference.
    pub is_agreed: bool,
    pub partitions: u64,
    pub agreeing: u64,
    /// The part of `agreeing` that needed a repair first.
    pub repaired: u64,
    pub differing: u64,
    pub not_compared: u64,
    /// Partitions that have only one replica, or were deleted during the verification.
    pub single_copy: u64,
    pub read_bytes: u64,
    pub findings: Vec<Finding>,
    pub left_out: u64,
    pub intact_chunks: u64,
    /// Chunks that are missing or damaged, and partitions whose chunks were not read.
    pub chunk_failures: u64,
    /// The first of those failures, each as a sentence.
    pub chunk_findings: Vec<String>,
}

/// A partition that differs, was repaired, or could not be compared.
#[derive(Clone, Debug)]
pub struct Finding {
    pub topic: String,
    pub partition: u32,
    pub differences: Vec<NodeDifference>,
    /// The oldest records that a replica has dropped, although another one has them and the bucket does not.
    pub late_starts: Vec<NodeDifference>,
    /// The reason why the comparison did not finish.
    pub not_compared: Option<String>,
    pub can_repair: bool,
    pub is_repaired: bool,
}

/// The offsets in which the replica of one node differs.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct NodeDifference {
    pub node: u32,
    pub first_offset: u64,
    pub last_offset: u64,
    pub records: u64,
}

impl VerificationReport {
    /// Counts a compared partition, and lists it unless its replicas simply agree.
    pub(super) fn add_partition(&mut self, finding: Finding) {
        let differs = !finding.differences.is_empty() || !finding.late_starts.is_empty();
        if !differs && finding.not_compared.is_none() {
            self.agreeing += 1;
            return;
        }

        if !differs {
            self.not_compared += 1;
        } else if finding.is_repaired && finding.late_starts.is_empty() {
            self.agreeing += 1;
            self.repaired += 1;
        } else {
            self.differing += 1;
        }

        // The partitions of a node that is down must not crowd out the differences.
        let count_max = if differs { FINDING_COUNT_MAX } else { FINDING_COUNT_MAX / 2 };
        if self.findings.len() < count_max {
            self.findings.push(finding);
        } else {
            self.left_out += 1;
        }
    }

    pub(super) fn add_chunk_failure(&mut self, description: String) {
        self.chunk_failures += 1;
        if self.chunk_findings.len() < FINDING_COUNT_MAX {
            self.chunk_findings.push(description);
        }
    }

    pub(super) fn finish(&mut self) {
        self.findings.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        self.is_done = true;
        self.is_agreed = self.agreeing + self.single_copy == self.partitions;
    }
}

impl From<&Difference> for NodeDifference {
    fn from(difference: &Difference) -> Self {
        let Difference { node, from, end, record_count } = *difference;
        Self { node: node.0, first_offset: from.0, last_offset: end.0 - 1, records: record_count }
    }
}
