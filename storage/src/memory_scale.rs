//! The factor by which a node's limits of memory fall while its state is large (`docs/design/memory.md`). Values only.

/// The denominator of a scale. A scale changes in whole steps, so that limits do not change with every new group.
const STEP_COUNT: usize = 16;
const STEPS_MIN: usize = STEP_COUNT / 8;

/// A factor between an eighth and one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryScale {
    steps: usize,
}

impl MemoryScale {
    /// The scale that changes no limit.
    pub const FULL: Self = Self { steps: STEP_COUNT };

    /// Returns the scale of a node whose state takes this many 64ths of its memory. It falls from 16 to 30 of them.
    pub fn beside_state(parts: usize) -> Self {
        Self { steps: (2 * STEP_COUNT).saturating_sub(parts).clamp(STEPS_MIN, STEP_COUNT) }
    }

    /// Returns the scaled value of a limit.
    pub fn of(self, bytes: usize) -> usize {
        bytes - bytes / STEP_COUNT * (STEP_COUNT - self.steps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_fall_to_an_eighth_as_the_state_grows() {
        let limits = [0, 16, 17, 24, 28, 30, 200].map(|parts| MemoryScale::beside_state(parts).of(1600));
        assert_eq!(limits, [1600, 1600, 1500, 800, 400, 200, 200]);
    }
}
