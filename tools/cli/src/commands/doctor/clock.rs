//! Checks the clock: whether it is synchronised, and whether it is cheap to read. Records carry its time.

use std::io;

use ouzel_runtime::host::{ClockState, clock_state};

use super::finding::Finding;

/// Clock sources that a program reads without a system call.
const CHEAP: &[&str] = &["tsc", "kvm-clock", "hyperv_clocksource_tsc_page", "arch_sys_counter"];

pub(super) fn look() -> Finding {
    let source = std::fs::read_to_string("/sys/devices/system/clocksource/clocksource0/current_clocksource");
    judge(clock_state(), source.ok().as_deref().map(str::trim))
}

fn judge(state: io::Result<ClockState>, source: Option<&str>) -> Finding {
    let check = "clock";
    if let Some(source) = source.filter(|source| !CHEAP.contains(source)) {
        return Finding::warning(
            check,
            format!("{source} is a slow clock source, because every read needs a system call or a hardware access"),
            "switch to the TSC, unless `dmesg | grep -i tsc` says it is unstable: add `clocksource=tsc tsc=reliable` \
             to GRUB_CMDLINE_LINUX in /etc/default/grub, then run `update-grub && reboot`",
        );
    }
    let source = source.unwrap_or("unknown clock source");
    match state {
        Ok(state) if state.is_synchronised => {
            Finding::good(check, format!("{source}, synchronized to within {} ms", state.error_max.as_millis()))
        }
        Ok(_) => Finding::warning(
            check,
            format!("{source}, not synchronized, so record timestamps and lookups by time may be off"),
            "turn on NTP with `timedatectl set-ntp true` or `apt install chrony`",
        ),
        Err(error) => Finding::warning(
            check,
            format!("{source}; cannot tell whether the clock is synchronized: {error}"),
            "allow adjtimex in the seccomp profile, or check with `timedatectl`",
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::commands::doctor::finding::State;

    #[test]
    fn an_unsynchronised_or_slow_clock_gets_a_warning() {
        let state = |is_synchronised| Ok(ClockState { is_synchronised, error_max: Duration::from_millis(3) });
        assert_eq!(judge(state(true), Some("tsc")).state, State::Good);
        assert_eq!(judge(state(false), Some("tsc")).state, State::Warning);
        assert_eq!(judge(state(true), Some("hpet")).state, State::Warning);
        assert_eq!(judge(Err(io::Error::other("EPERM")), None).state, State::Warning);
    }
}
