//! Words errors of the client library for a user of the command line: the remedy is a flag or a command. Pure.

use ouzel_client::{ClientError, ErrorCode};

/// The remedy for a command that has no login.
pub(crate) const LOGIN_FLAGS: &str =
    "authenticate with --token-file, with --profile, or with --user, --password-file and --ca-file";
/// The command that a denial names. The broker's own message often has it already.
const ACL_COMMAND: &str = "ouzel acl add";

/// Returns the problem, its place and its remedy.
pub(crate) fn explained(error: &ClientError) -> String {
    match error {
        ClientError::OffsetOutOfRange { topic, partition, offset } => format!(
            "topic {topic} partition {partition} no longer has offset {offset}: the records were deleted; start again \
             with --from earliest"
        ),
        ClientError::UnknownTopic { topic } => {
            format!("{error}; see `ouzel topic list`, or create it with `ouzel topic create {topic}`")
        }
        ClientError::Damaged { topic, partition, offset } => format!(
            "topic {topic} partition {partition}: the records at offset {offset} are damaged on the broker's disk; \
             the broker's log shows where the damage ends, so resume from there with --partition {partition} and \
             --from"
        ),
        ClientError::Partition { topic, code: ErrorCode::InvalidTopic, .. } => {
            format!("topic {topic} is internal, and only the broker can write to it; choose another topic")
        }
        ClientError::Transaction { id, code: ErrorCode::ConcurrentTransactions, .. } => format!(
            "{error}; `ouzel transaction describe {id}` shows its partitions, and `ouzel cluster status` shows which \
             nodes are down"
        ),
        _ => remedy(error).map_or_else(|| error.to_string(), |remedy| format!("{error}; {remedy}")),
    }
}

fn remedy(error: &ClientError) -> Option<&'static str> {
    Some(match error {
        ClientError::UnknownPartition { .. } => "partitions are numbered from 0",
        ClientError::Corrupt { .. } | ClientError::DecodeLimit { .. } => {
            "continue after it with --partition and --from"
        }
        ClientError::RecordTooLarge { .. } => "split it into smaller records",
        ClientError::ConnectionLost { .. } | ClientError::Timeout { .. } | ClientError::Abandoned => {
            "check that the broker is running, and try again"
        }
        ClientError::Tls { .. } | ClientError::Login { .. } => LOGIN_FLAGS,
        _ => match error.code()? {
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed => {
                if error.to_string().contains(ACL_COMMAND) {
                    "or authenticate as another user with --login-user"
                } else {
                    "allow it with `ouzel acl add`, or authenticate as another user with --login-user"
                }
            }
            ErrorCode::SecurityDisabled => "start the broker with --secure or --token-file",
            ErrorCode::TopicAlreadyExists => "choose another name, or add --if-not-exists",
            ErrorCode::InvalidPartitions => "--partitions is the new total, and can only be increased",
            ErrorCode::InvalidReplicationFactor => "omit --replication-factor, or add nodes",
            ErrorCode::GroupIdNotFound => "see `ouzel group list`",
            ErrorCode::NonEmptyGroup => "`ouzel group describe` shows the members to stop",
            ErrorCode::TransactionalIdNotFound => "see `ouzel transaction list`",
            ErrorCode::InvalidTransactionTimeout => {
                "change --transaction-timeout, or raise transaction.max.timeout.ms with `ouzel cluster config`"
            }
            ErrorCode::MissingKey => "add --key or --key-separator",
            ErrorCode::TopicRestoring => "if the restore was interrupted, run `ouzel backup restore` again",
            ErrorCode::InvalidTimestamp => "check the clocks on this host and the broker",
            ErrorCode::DiskFull => "free some space, or delete a topic",
            ErrorCode::StorageError => "see the broker's log",
            ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeader
            | ErrorCode::NotController
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::CoordinatorNotAvailable => "`ouzel cluster status` shows the nodes that are down",
            code if code.is_storage_error() => "see `ouzel cluster status` for details",
            _ => return None,
        },
    })
}
