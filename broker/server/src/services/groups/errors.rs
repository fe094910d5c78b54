//! Maps the reasons why a group request fails to Kafka's error codes.

use ouzel_groups::{GroupError, TicketError};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::kafka::KafkaError;

use crate::services::coordinators::CoordinatorError;

pub(crate) fn of_unavailable(error: CoordinatorError) -> KafkaError {
    crate::requests::error_map::kafka(error.into())
}

pub(crate) fn of_group(error: &GroupError) -> KafkaError {
    match error {
        GroupError::InvalidGroupId { .. } => KafkaError::INVALID_GROUP_ID,
        GroupError::UnknownGroup | GroupError::OtherKind { .. } => KafkaError::GROUP_ID_NOT_FOUND,
        GroupError::UnknownMember => KafkaError::UNKNOWN_MEMBER_ID,
        GroupError::IllegalGeneration { .. } => KafkaError::ILLEGAL_GENERATION,
        GroupError::RebalanceInProgress => KafkaError::REBALANCE_IN_PROGRESS,
        GroupError::FencedInstance => KafkaError::FENCED_INSTANCE_ID,
        GroupError::MemberIdRequired => KafkaError::MEMBER_ID_REQUIRED,
        GroupError::GroupFull { .. } => KafkaError::GROUP_MAX_SIZE_REACHED,
        GroupError::InconsistentProtocol => KafkaError::INCONSISTENT_GROUP_PROTOCOL,
        GroupError::InvalidSessionTimeout { .. } => KafkaError::INVALID_SESSION_TIMEOUT,
        GroupError::TooMany { .. } | GroupError::TooLarge { .. } | GroupError::InvalidRequest { .. } => {
            KafkaError::INVALID_REQUEST
        }
        GroupError::FencedMemberEpoch { .. } => KafkaError::FENCED_MEMBER_EPOCH,
        GroupError::StaleMemberEpoch { .. } => KafkaError::STALE_MEMBER_EPOCH,
        GroupError::UnreleasedInstance { .. } => KafkaError::UNRELEASED_INSTANCE_ID,
        GroupError::UnsupportedAssignor => KafkaError::UNSUPPORTED_ASSIGNOR,
        GroupError::InvalidPattern { .. } => KafkaError::INVALID_REGULAR_EXPRESSION,
        GroupError::OffsetMetadataTooLarge { .. } => KafkaError::OFFSET_METADATA_TOO_LARGE,
        GroupError::NonEmptyGroup => KafkaError::NON_EMPTY_GROUP,
        GroupError::SubscribedToTopic => KafkaError::GROUP_SUBSCRIBED_TO_TOPIC,
        GroupError::LimitReached { .. } | GroupError::MemoryFull { .. } => KafkaError::GROUP_MAX_SIZE_REACHED,
    }
}

/// Maps the error of an offset commit like [`of_group`], with two exceptions. Reaching a limit is a policy violation,
/// because "the group is full" makes no sense for a commit. And a member with a generation gets ILLEGAL_GENERATION if
/// its group does not exist.
pub(crate) fn of_commit(error: &GroupError) -> KafkaError {
    match error {
        GroupError::UnknownGroup => KafkaError::ILLEGAL_GENERATION,
        GroupError::LimitReached { .. } | GroupError::MemoryFull { .. } => KafkaError::POLICY_VIOLATION,
        error => of_group(error),
    }
}

/// Maps the error of a ConsumerGroupHeartbeat. A group of another type counts as missing.
pub(crate) fn of_consumer_group(error: &GroupError) -> KafkaError {
    match error {
        GroupError::InconsistentProtocol => KafkaError::GROUP_ID_NOT_FOUND,
        error => of_group(error),
    }
}

/// Maps the error of AlterShareGroupOffsets or DeleteShareGroupOffsets. As for a commit, a limit is a policy violation.
pub(crate) fn of_share_offsets(error: &GroupError) -> KafkaError {
    match error {
        GroupError::LimitReached { .. } | GroupError::MemoryFull { .. } => KafkaError::POLICY_VIOLATION,
        error => of_group(error),
    }
}

/// Maps the error of a partition leader's call. The leader then drops its state and loads it again (rule S3).
pub(crate) fn of_ticket(error: TicketError) -> ErrorCode {
    match error {
        TicketError::Fenced | TicketError::StillOpen | TicketError::Unsound | TicketError::MemoryFull => {
            ErrorCode::FencedStateEpoch
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_broker_core::StateKind;
    use ouzel_groups::{Generation, MemberId};

    use super::*;

    /// Lists one value for each variant, and whether a retry can help. A variant that is not listed does not compile.
    macro_rules! refusals {
        ($($kind:pat => $value:expr, $waiting_helps:literal;)*) => {{
            let _ = |refusal: GroupError| match refusal { $($kind => {})* };
            [$(($value, $waiting_helps)),*]
        }};
    }

    /// If a member has to rejoin, a retry of the same request does not help.
    #[test]
    fn members_retry_only_where_a_retry_can_help() {
        use GroupError as E;
        let expected = Generation(1);
        let got = Generation(2);
        let refusals = refusals! {
            E::InvalidGroupId { .. } => E::InvalidGroupId { got: 0, max: 1 }, false;
            E::UnknownGroup => E::UnknownGroup, false;
            E::OtherKind { .. } => E::OtherKind { expected: "x" }, false;
            E::UnknownMember => E::UnknownMember, false;
            E::IllegalGeneration { .. } => E::IllegalGeneration { expected, got }, false;
            E::RebalanceInProgress => E::RebalanceInProgress, false;
            E::FencedInstance => E::FencedInstance, false;
            E::MemberIdRequired => E::MemberIdRequired, false;
            E::GroupFull { .. } => E::GroupFull { max: 1 }, false;
            E::InconsistentProtocol => E::InconsistentProtocol, false;
            E::InvalidSessionTimeout { .. } => E::InvalidSessionTimeout { got: 0, min: 1, max: 2 }, false;
            E::TooMany { .. } => E::TooMany { what: "x", got: 2, max: 1 }, false;
            E::TooLarge { .. } => E::TooLarge { what: "x", got: 2, max: 1 }, false;
            E::OffsetMetadataTooLarge { .. } => E::OffsetMetadataTooLarge { got: 2, max: 1 }, false;
            E::NonEmptyGroup => E::NonEmptyGroup, false;
            E::SubscribedToTopic => E::SubscribedToTopic, false;
            E::InvalidPattern { .. } => E::InvalidPattern { reason: String::new() }, false;
            E::InvalidRequest { .. } => E::InvalidRequest { reason: "x" }, false;
            E::FencedMemberEpoch { .. } => E::FencedMemberEpoch { expected, got }, false;
            E::StaleMemberEpoch { .. } => E::StaleMemberEpoch { expected, got }, false;
            E::UnreleasedInstance { .. } => E::UnreleasedInstance { member_id: MemberId::from("x") }, false;
            E::UnsupportedAssignor => E::UnsupportedAssignor, false;
            E::LimitReached { .. } => E::LimitReached { what: "x", limit: 1 }, false;
            E::MemoryFull { .. } => E::MemoryFull { kind: StateKind::Groups }, false;
        };
        for (error, waiting_helps) in refusals {
            for code in [of_group(&error), of_commit(&error), of_consumer_group(&error), of_share_offsets(&error)] {
                assert_eq!(code.is_retriable(), waiting_helps, "{error:?} is reported as {code:?}");
            }
        }
    }

    #[test]
    fn members_retry_if_their_coordinator_is_unavailable() {
        use CoordinatorError::{Failed, Loading, NotHere};
        for error @ (NotHere | Loading | Failed) in [NotHere, Loading, Failed] {
            assert!(of_unavailable(error).is_retriable(), "{error:?}");
        }
    }
}
