//! `--feature-gates`: etcd's feature gates, and which of them have an effect in Sternpost.

use super::values::{Format, ValueError, one_of};

/// The maturity of a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Off by default.
    Alpha,
    /// On by default.
    Beta,
}

impl Stage {
    /// The value of the `stage` label in the metric that reports feature gates.
    pub fn label(self) -> &'static str {
        match self {
            Self::Alpha => "ALPHA",
            Self::Beta => "BETA",
        }
    }
}

/// A feature gate of etcd.
pub struct Gate {
    /// Its name.
    pub name: &'static str,
    /// Its stage.
    pub stage: Stage,
    /// Whether it is on by default.
    pub default: bool,
}

/// Gates that have no effect, because Sternpost lacks the part of etcd that they control.
const WITHOUT_EFFECT: [&str; 5] = [
    "FastLeaseKeepAlive",
    "NonBlockingDefrag",
    "PriorityRequest",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

const fn gate(name: &'static str, stage: Stage, default: bool) -> Gate {
    Gate {
        name,
        stage,
        default,
    }
}

/// The number of gates. It is written as a literal, because a type that refers to `GATES.len()`
/// causes a compiler cycle error in a clean build.
const GATES_COUNT: usize = 10;

/// All gates. Unlike in etcd, LeaseCheckpoint is on by default (see docs/reference/compat.md).
pub const GATES: [Gate; GATES_COUNT] = [
    gate("CompactHashCheck", Stage::Alpha, false),
    gate("FastLeaseKeepAlive", Stage::Beta, true),
    gate("InitialCorruptCheck", Stage::Alpha, false),
    gate("LeaseCheckpoint", Stage::Alpha, true),
    gate("LeaseCheckpointPersist", Stage::Alpha, true),
    // From etcd 3.8. Sternpost's defragmentation never blocks.
    gate("NonBlockingDefrag", Stage::Beta, true),
    gate("PriorityRequest", Stage::Alpha, false),
    gate("SetMemberLocalAddr", Stage::Alpha, false),
    gate("StopGRPCServiceOnDefrag", Stage::Alpha, false),
    gate("TxnModeWriteWithSharedBuffer", Stage::Beta, true),
];

/// The state of every gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features([bool; GATES_COUNT]);

impl Features {
    /// Whether the gate of this name is on.
    pub fn enabled(&self, name: &str) -> bool {
        GATES
            .iter()
            .zip(self.0)
            .any(|(gate, on)| gate.name == name && on)
    }

    /// The gates that have no effect in Sternpost, but that the operator has changed.
    pub fn without_effect(&self) -> impl Iterator<Item = &'static str> {
        let switched = self.all().filter(|(gate, on)| *on != gate.default);
        let names = switched.map(|(gate, _)| gate.name);
        names.filter(|name| WITHOUT_EFFECT.contains(name))
    }

    /// Every gate with its state.
    pub fn all(&self) -> impl Iterator<Item = (&'static Gate, bool)> {
        GATES.iter().zip(self.0)
    }
}

impl Format for Features {
    type Value = Self;
    const PLACEHOLDER: &'static str = "Name=true|false,…";

    fn parse(text: &str) -> Result<Self, ValueError> {
        Ok(Self(GATES.map(|gate| gate.default)).with(text)?)
    }
}

impl Features {
    /// Returns a copy with the changes in `text` applied, such as `LeaseCheckpoint=false`.
    /// `AllAlpha` and `AllBeta` set every gate of their stage, except for gates that `text` sets by
    /// name.
    pub fn with(self, text: &str) -> Result<Self, String> {
        let mut on = self.0;
        let mut given = [false; GATES_COUNT];
        let mut stages = Vec::new();
        for part in text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
        {
            let (name, value) = part
                .split_once('=')
                .map(|(name, value)| (name.trim(), value.trim()))
                .unwrap_or((part, ""));
            if value.is_empty() {
                return Err(format!("missing bool value for {name}"));
            }
            let value = super::values::Bool::parse(value)
                .map_err(|_| format!("invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: invalid syntax"))?;
            match name {
                "AllAlpha" => stages.push((Stage::Alpha, value)),
                "AllBeta" => stages.push((Stage::Beta, value)),
                _ => {
                    let at = GATES
                        .iter()
                        .position(|gate| gate.name == name)
                        .ok_or_else(|| {
                            let names = one_of(&GATES.map(|gate| gate.name));
                            format!("unrecognized feature gate: {name}: use {names}")
                        })?;
                    (on[at], given[at]) = (value, true);
                }
            }
        }
        for (stage, value) in stages {
            for (at, gate) in GATES.iter().enumerate() {
                if gate.stage == stage && !given[at] {
                    on[at] = value;
                }
            }
        }
        Ok(Self(on))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_gate_wins_over_its_stage() {
        let features = Features::parse("AllBeta=false,FastLeaseKeepAlive=true").unwrap();
        assert!(
            features.enabled("FastLeaseKeepAlive")
                && !features.enabled("TxnModeWriteWithSharedBuffer")
        );
        assert!(
            features
                .without_effect()
                .eq(["NonBlockingDefrag", "TxnModeWriteWithSharedBuffer"])
        );
        assert!(
            !Features::parse("LeaseCheckpoint=false")
                .unwrap()
                .enabled("LeaseCheckpoint")
        );
    }

    #[test]
    fn unknown_gates_stop_the_start() {
        let refused = Features::parse("Nope=true").unwrap_err().to_string();
        assert!(refused.starts_with("unrecognized feature gate: Nope: use "));
        assert!(GATES.iter().all(|gate| refused.contains(gate.name)));
        assert!(Features::parse("LeaseCheckpoint").is_err());
        assert!(Features::parse("LeaseCheckpoint=maybe").is_err());
    }
}
