//! The controls of the page, and the SQL that each stands for.

use std::fmt;

use meridian_server_node::options::preset;
use meridian_txn::Protocol;
use serde::{Deserialize, Deserializer};

use super::context::set_protocol;
use super::workload::Workload;

/// The body of `POST /api/control`. The SQL functions check the values.
#[derive(Debug, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Control {
    StartWorkload {
        workload: Workload,
    },
    StopWorkload,
    SetProtocol {
        #[serde(deserialize_with = "protocol_named")]
        protocol: Protocol,
    },
    SetClocks {
        clocks: Vec<ClockChange>,
    },
    SetLatency {
        a: Place,
        b: Place,
        rtt_ms: f64,
    },
    ResetLatency,
    StopNode {
        node: u64,
    },
    StartNode {
        node: u64,
    },
    Partition {
        a: Place,
        b: Place,
    },
    Heal,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClockChange {
    node: u64,
    epsilon_ms: Option<f64>,
    offset_ms: Option<f64>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a node's number or a region's name")]
pub(crate) enum Place {
    Node(u64),
    Region(String),
}

fn protocol_named<'de, D: Deserializer<'de>>(from: D) -> Result<Protocol, D::Error> {
    preset(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// As a SQL literal.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "{node}"),
            Self::Region(name) => write!(f, "'{}'", name.replace('\'', "''")),
        }
    }
}

impl ClockChange {
    fn statement(&self) -> String {
        let given = [("epsilon", self.epsilon_ms), ("offset", self.offset_ms)].into_iter();
        let arguments: String =
            given.filter_map(|(name, ms)| Some(format!(", {name} => '{}ms'", ms?))).collect();
        format!("SELECT meridian.set_clock({}{arguments})", self.node)
    }
}

impl Control {
    /// The statements to run. A workload logs its own.
    pub(super) fn statements(&self) -> Vec<String> {
        vec![match self {
            Self::StartWorkload { .. } | Self::StopWorkload => return Vec::new(),
            Self::SetClocks { clocks } => {
                return clocks.iter().map(ClockChange::statement).collect();
            }
            Self::SetProtocol { protocol } => set_protocol(*protocol),
            Self::SetLatency { a, b, rtt_ms } => {
                format!("SELECT meridian.set_latency({a}, {b}, rtt => '{rtt_ms}ms')")
            }
            Self::ResetLatency => "SELECT meridian.reset_latency()".to_owned(),
            Self::StopNode { node } => format!("SELECT meridian.stop_node({node})"),
            Self::StartNode { node } => format!("SELECT meridian.start_node({node})"),
            Self::Partition { a, b } => format!("SELECT meridian.partition({a}, {b})"),
            Self::Heal => "SELECT meridian.heal()".to_owned(),
        }]
    }

    pub(super) fn stopped_node(&self) -> Option<u64> {
        match self {
            Self::StopNode { node } => Some(*node),
            _ => None,
        }
    }
}
