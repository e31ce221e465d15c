//! etcd's answer to whether a user may access a range whose end is not above its start.
//!
//! etcd keeps a user's permissions in a red-black tree, and looks for one that contains the start.
//! With such a range, the search gives up at a permission that lies before the start, unless that
//! permission also begins before the end. So the answer depends on the shape of the tree.

use crate::{etcd_rules::EtcdRules, span::KeySpan};
use std::sync::Arc;

/// The memory of a node, without its keys.
const NODE_BYTES: usize = 128;

/// A user's permissions for one kind of access.
pub(super) struct EtcdTree {
    root: Tree,
    /// The rules that have shaped it.
    pub(super) rules: EtcdRules,
    /// Its memory.
    pub(super) bytes: usize,
}

type Tree = Option<Box<Node>>;

struct Node {
    from: Arc<[u8]>,
    until: End,
    /// The greatest end in this subtree, once the tree is complete.
    reach: End,
    is_red: bool,
    /// The left child, then the right one.
    children: [Tree; 2],
}

/// The exclusive end of a permission.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Key(Arc<[u8]>),
    Open,
}

impl EtcdTree {
    /// `spans` are the user's permissions in the order of the roles, and of each role's list.
    pub(super) fn new<'a>(spans: impl Iterator<Item = KeySpan<'a>>, rules: EtcdRules) -> Self {
        let mut bytes = 0;
        let mut root = spans.fold(None, |tree, span| {
            let node = Node::new(span);
            bytes += node.bytes();
            let mut root = insert(tree, node, rules);
            root.is_red = false;
            Some(root)
        });
        root.iter_mut().for_each(|it| it.set_reach());
        Self { root, rules, bytes }
    }

    /// Whether etcd permits the empty range from `start` to `end`.
    pub(super) fn permits(&self, start: &[u8], end: &[u8]) -> bool {
        finds(&self.root, start, end)
    }
}

fn finds(tree: &Tree, start: &[u8], end: &[u8]) -> bool {
    let Some(node) = tree.as_ref().filter(|it| it.reach.is_after(start)) else {
        return false;
    };
    if start < &node.from[..] {
        return finds(&node.children[0], start, end);
    }
    node.until.is_after(start)
        || &node.from[..] < end && node.children.iter().any(|child| finds(child, start, end))
}

fn insert(tree: Tree, new: Box<Node>, rules: EtcdRules) -> Box<Node> {
    let Some(mut node) = tree else { return new };
    let side = usize::from(match rules {
        EtcdRules::V3_5 | EtcdRules::V3_6 => new.from >= node.from,
        EtcdRules::V3_7 => (&new.from, &new.until) >= (&node.from, &node.until),
    });
    let child = insert(node.children[side].take(), new, rules);
    rebalance(node, side, child)
}

/// Puts `child` back at this `side` of `node`, so that no red node below has a red child.
fn rebalance(mut node: Box<Node>, side: usize, mut child: Box<Node>) -> Box<Node> {
    let (other, is_red) = (1 - side, |node: &Node| node.is_red);
    if !child.is_red || !child.children.iter().flatten().any(|it| is_red(it)) {
        node.children[side] = Some(child);
        return node;
    }
    node.is_red = true;
    if let Some(sibling) = node.children[other].as_mut().filter(|it| is_red(it)) {
        (sibling.is_red, child.is_red) = (false, false);
        node.children[side] = Some(child);
        return node;
    }
    if let Some(inner) = child.children[other].take_if(|it| is_red(it)) {
        child = rotate(child, other, inner);
    }
    child.is_red = false;
    rotate(node, side, child)
}

/// Makes `child`, which was taken from this `side` of `node`, the parent of `node`.
fn rotate(mut node: Box<Node>, side: usize, mut child: Box<Node>) -> Box<Node> {
    node.children[side] = child.children[1 - side].take();
    child.children[1 - side] = Some(node);
    child
}

impl Node {
    fn new(span: KeySpan<'_>) -> Box<Self> {
        let (from, until) = match span {
            KeySpan::One(key) => (key, End::Key([key, &[0]].concat().into())),
            KeySpan::Range { from, until } => {
                (from, until.map_or(End::Open, |key| End::Key(key.into())))
            }
        };
        Box::new(Self {
            from: from.into(),
            reach: until.clone(),
            until,
            is_red: true,
            children: [None, None],
        })
    }

    fn bytes(&self) -> usize {
        match &self.until {
            End::Key(until) => NODE_BYTES + self.from.len() + until.len(),
            End::Open => NODE_BYTES + self.from.len(),
        }
    }

    fn set_reach(&mut self) {
        for child in self.children.iter_mut().flatten() {
            child.set_reach();
            if child.reach > self.reach {
                self.reach = child.reach.clone();
            }
        }
    }
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(end) => key < &end[..],
            Self::Open => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds 300 trees, and sums up the answers for all empty ranges of ten keys. The expected sums
    /// are those of the same steps with etcd's package `adt`.
    #[test]
    fn empty_ranges_are_permitted_as_in_etcd() {
        const KEYS: &[u8] = b"abcdefghijklmn";
        for (rules, expected) in [
            (EtcdRules::V3_6, 29_295_106),
            (EtcdRules::V3_7, 532_065_470),
        ] {
            let (mut random, mut sum) = (1u32, 0u32);
            let mut draw = |limit: u32| {
                random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                ((random >> 16) % limit) as usize
            };
            for count in (1..=20).cycle().take(300) {
                let spans: Vec<_> = (0..count)
                    .map(|_| match (draw(10), draw(4)) {
                        (at, 0) => KeySpan::One(&KEYS[at..=at]),
                        (at, more) => KeySpan::new(&KEYS[at..=at], &KEYS[at + more..=at + more]),
                    })
                    .collect();
                let tree = EtcdTree::new(spans.into_iter(), rules);
                for (start, end) in (0..10).flat_map(|at| (0..=at).map(move |end| (at, end))) {
                    let is_permitted = tree.permits(&KEYS[start..=start], &KEYS[end..=end]);
                    sum = sum.wrapping_mul(31).wrapping_add(is_permitted.into());
                }
            }
            assert_eq!(sum, expected, "{rules:?}");
        }
    }
}
