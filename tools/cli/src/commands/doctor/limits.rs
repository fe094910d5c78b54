//! Checks the limits of this login: lockable memory and open files. The findings contain the lines that raise them. A
//! service gets its limits from its unit, and they cannot be seen from here.

use ouzel_broker::BrokerConfig;
use rustix::process::{Resource, geteuid, getrlimit};

use super::finding::Finding;

const MIB: u64 = 1024 * 1024;
/// Some hosts charge rings to the lockable memory, and may refuse a ring below this limit. It is systemd's default.
const MEMLOCK_BYTES_MIN: u64 = 8 * MIB;
/// The limit of open files in the package's unit.
const FILES_USUAL: usize = 1 << 20;

pub(super) fn look(config: &BrokerConfig) -> [Finding; 2] {
    let user = user_name();
    let memory = getrlimit(Resource::Memlock).current;
    // A broker raises its soft limit to the hard one.
    let files = getrlimit(Resource::Nofile).maximum;
    [judge_memory(memory, &user), judge_files(files, config, &user)]
}

/// Returns the user name for limits.conf: this user's, or the package's user if this one has no name.
fn user_name() -> String {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    name_of(&users, geteuid().as_raw()).unwrap_or("ouzel").to_owned()
}

/// Returns the name of a user id in the text of passwd(5).
fn name_of(users: &str, id: u32) -> Option<&str> {
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(id)).then_some(name)
    })
}

fn judge_memory(limit: Option<u64>, user: &str) -> Finding {
    let check = "locked memory";
    match limit {
        None => Finding::good(check, of_login("unlimited")),
        Some(bytes) if bytes >= MEMLOCK_BYTES_MIN => Finding::good(check, of_login(&format!("{} KiB", bytes / 1024))),
        Some(bytes) => {
            let seen = of_login(&format!("{} KiB", bytes / 1024));
            Finding::warning(
                check,
                format!("{seen}, so io_uring may fail to start or run without registered buffers"),
                raise(user, "memlock", "unlimited", "LimitMEMLOCK=infinity"),
            )
        }
    }
}

fn judge_files(limit: Option<u64>, config: &BrokerConfig, user: &str) -> Finding {
    let check = "open files";
    let Some(limit) = limit else { return Finding::good(check, of_login("unlimited")) };
    let seen = of_login(&limit.to_string());
    let wanted = config.clients.count_max;
    // Up to half of the descriptors are for segments.
    let nofile = (4 * wanted).next_power_of_two().max(FILES_USUAL);
    let remedy = raise(user, "nofile", &nofile.to_string(), &format!("LimitNOFILE={nofile}"));
    match config.descriptor_needs().budget(limit).map(|budget| budget.client_connections) {
        Ok(admitted) if admitted >= wanted => Finding::good(check, seen),
        Ok(admitted) => {
            let seen = format!("{seen}, enough for only {admitted} connections although connections.max is {wanted}");
            Finding::warning(check, seen, remedy)
        }
        Err(error) => Finding::blocking(check, error.to_string(), remedy),
    }
}

/// Formats a limit, and says that it is the limit of this login.
fn of_login(limit: &str) -> String {
    format!("{limit} in this shell (ouzel.service sets its own limit)")
}

/// Returns the line that raises a limit for logins, and the one for a service unit of the user's own.
fn raise(user: &str, item: &str, value: &str, unit: &str) -> String {
    format!(
        "add `{user} - {item} {value}` to /etc/security/limits.conf and log in again, or set {unit} under [Service] \
         in your systemd unit (the packaged unit already does)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::finding::State;

    #[test]
    fn users_are_named_by_their_number() {
        let users = "root:x:0:0:root:/root:/bin/sh\nbroken\nouzel:x:990:990::/var/lib/ouzel:/usr/sbin/nologin\n";
        assert_eq!(name_of(users, 0), Some("root"));
        assert_eq!(name_of(users, 990), Some("ouzel"));
        assert_eq!(name_of(users, 1), None);
    }

    #[test]
    fn limits_that_are_too_low_come_with_the_lines_that_raise_them() {
        assert_eq!(judge_memory(None, "ouzel").state, State::Good);
        assert_eq!(judge_memory(None, "ouzel").seen, "unlimited in this shell (ouzel.service sets its own limit)");
        assert_eq!(judge_memory(Some(8 * MIB), "ouzel").state, State::Good);
        let low = judge_memory(Some(64 * 1024), "ouzel").remedy.expect("a remedy");
        assert!(low.contains("LimitMEMLOCK=infinity") && low.contains("ouzel - memlock unlimited"), "{low}");

        let files = |limit| judge_files(limit, &BrokerConfig { shards: 2, ..BrokerConfig::new("d") }, "ouzel");
        let states = [None, Some(1 << 20), Some(1024), Some(100)].map(|limit| files(limit).state);
        assert_eq!(states, [State::Good, State::Good, State::Warning, State::Blocking]);
        let low = files(Some(1024)).remedy.expect("a remedy");
        assert!(low.contains("LimitNOFILE=1048576") && low.contains("ouzel - nofile 1048576"), "{low}");
    }
}
