//! The kinds of partitions.
//!
//! A name lists groups of members, where 0 is the leader. `01|234` cuts all links between the two
//! groups. With `>`, only packets from left to right are dropped, and with `<` only those from
//! right to left. Spaces separate several cuts.

/// The two-way partitions, and for each member whether it has a leader afterwards. `?` means that
/// this depends on the winner of an election.
const SHAPES: [(&str, &str); 26] = [
    // Three members: all ways to split them, and each single link.
    ("0|12", "-++"),
    ("1|02", "+-+"),
    ("0|1|2", "---"),
    ("0|1", "+-+"),
    ("1|2", "+++"),
    // Five members: all ways to split them.
    ("0|1234", "-++++"),
    ("1|0234", "+-+++"),
    ("01|234", "--+++"),
    ("12|034", "+--++"),
    ("0|1|234", "--+++"),
    ("1|2|034", "+--++"),
    ("0|12|34", "-----"),
    ("01|23|4", "-----"),
    ("01|2|3|4", "-----"),
    ("0|12|3|4", "-----"),
    ("0|1|2|3|4", "-----"),
    // Single links, and a leader that reaches two followers or one.
    ("0|4", "++++-"),
    ("3|4", "+++++"),
    ("0|34", "+++--"),
    ("0|234", "?++++"),
    // Two sites that only the leader connects, or only a follower.
    ("12|34", "+++++"),
    ("01|34", "+++--"),
    // A star around the leader, a star around a follower, a ring, and a chain with the leader at
    // its end.
    ("1|2|3|4", "+++++"),
    ("0|2|3|4", "+++++"),
    ("0|23 1|34 2|4", "++--+"),
    ("0|234 1|34 2|4", "??+??"),
];

/// A set of cut links.
#[derive(Clone)]
pub struct Partition {
    pub name: String,
    leaders: &'static str,
}

/// The partitions with these names, or `all`.
pub fn selected(names: &str) -> Vec<Partition> {
    let all = SHAPES.iter().flat_map(|&(shape, leaders)| {
        ["|", ">", "<"].map(|direction| Partition {
            name: shape.replace('|', direction),
            leaders,
        })
    });
    if names == "all" {
        return all.collect();
    }
    let named = |name| all.clone().find(|partition| partition.name == name);
    let found = names.split(',').map(named);
    found.map(|it| it.expect("the partition exists")).collect()
}

impl Partition {
    /// The number of members.
    pub fn size(&self) -> usize {
        self.leaders.len()
    }

    /// Whether a member has a leader during the partition, if that is certain.
    pub fn has_leader(&self, member: usize) -> Option<bool> {
        let sign = self.leaders.as_bytes()[member];
        (sign != b'?').then_some(sign == b'+')
    }

    /// The senders and receivers whose packets are dropped.
    pub fn cuts(&self) -> Vec<(usize, usize)> {
        let mut cuts = Vec::new();
        for (left, right) in self.name.split(' ').flat_map(separated_pairs) {
            cuts.extend((!self.name.contains('<')).then_some((left, right)));
            cuts.extend((!self.name.contains('>')).then_some((right, left)));
        }
        cuts
    }
}

/// The pairs of members that are in different groups, each from left to right.
fn separated_pairs(groups: &str) -> Vec<(usize, usize)> {
    let (mut earlier, mut pairs) = (Vec::new(), Vec::new());
    for group in groups.split(['|', '>', '<']) {
        let members = group.bytes().map(|digit| usize::from(digit - b'0'));
        for right in members.clone() {
            pairs.extend(earlier.iter().map(|left| (*left, right)));
        }
        earlier.extend(members);
    }
    pairs
}
