//! The assignment for members that read different topics: as even as their subscriptions allow, and without needless
//! moves. Owns the moves that even out the loads. Pure.
//!
//! A partition keeps its owner if the owner still reads the topic. The other partitions are given to the reader with
//! the fewest partitions, beginning with the topics that have few readers. Then, topic by topic, the reader with the
//! most partitions gives one to the reader with the fewest, as long as that helps. Some loads cannot be improved by a
//! single move. A search finds the shortest chain of moves for them: A gives a partition to B, and B gives another one
//! to C. When no chain is left, no other assignment is more even (Harvey et al., "Semi-matchings for bipartite graphs
//! and load balancing", 2003). Every move reduces the sum of the squares of the loads, so the search ends. It
//! also ends after [`SEARCH_STEP_COUNT_MAX`] steps.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::{AssignmentInput, MemberIndex, TopicIndex};
use crate::limits::SEARCH_STEP_COUNT_MAX;

/// Largest number of rounds over the topics with single moves, before the search for chains.
const ROUNDS_MAX: usize = 4;

pub(super) fn assign(input: &AssignmentInput) -> Vec<MemberIndex> {
    let mut state = State::keep(input);
    let mut order: Vec<TopicIndex> = (0..input.topics.len() as u32).map(TopicIndex).collect();
    order.sort_by_key(|topic| (state.readers[topic.index()].len(), *topic));
    for &topic in &order {
        state.fill(topic);
    }
    for _ in 0..ROUNDS_MAX {
        let moved = order.iter().filter(|topic| state.even_out(**topic)).count();
        if moved == 0 {
            break;
        }
    }
    let mut search = Search::new(input.members.len(), input.topics.len());
    while state.even_out_by_chains(&mut search) {}
    state.owners()
}

/// An assignment in progress.
struct State<'q> {
    input: &'q AssignmentInput,
    starts: Vec<usize>,
    readers: Vec<Vec<MemberIndex>>,
    /// Partitions of each topic that have no owner.
    open: Vec<Vec<usize>>,
    /// For each member, its topics in ascending order, with its partitions of each.
    assignments: Vec<BTreeMap<TopicIndex, Vec<usize>>>,
    /// Number of partitions of each member.
    load: Vec<usize>,
}

impl<'q> State<'q> {
    /// Begins with the partitions that members had in topics that they still read.
    fn keep(input: &'q AssignmentInput) -> State<'q> {
        let member_count = input.members.len();
        let mut state = State {
            input,
            starts: input.starts(),
            readers: input.readers(),
            open: vec![Vec::new(); input.topics.len()],
            assignments: vec![BTreeMap::new(); member_count],
            load: vec![0; member_count],
        };
        for topic in (0..input.topics.len() as u32).map(TopicIndex) {
            // In descending order, because partitions are taken from the end of the list, and the first ones must be
            // taken first.
            for partition in (state.starts[topic.index()]..state.starts[topic.index() + 1]).rev() {
                let owner = input.previous[partition];
                let reads = |topics: &std::sync::Arc<[TopicIndex]>| topics.binary_search(&topic).is_ok();
                if input.members.get(owner.index()).is_some_and(reads) {
                    state.give(owner, topic, partition);
                } else {
                    state.open[topic.index()].push(partition);
                }
            }
        }
        state
    }

    fn give(&mut self, member: MemberIndex, topic: TopicIndex, partition: usize) {
        self.assignments[member.index()].entry(topic).or_default().push(partition);
        self.load[member.index()] += 1;
    }

    /// Takes the partition of the topic that the member got last.
    fn take(&mut self, member: MemberIndex, topic: TopicIndex) -> usize {
        let assignments = &mut self.assignments[member.index()];
        let partitions = assignments.get_mut(&topic).expect("it has partitions of the topic");
        let partition = partitions.pop().expect("topics without partitions are not kept");
        if partitions.is_empty() {
            assignments.remove(&topic);
        }
        self.load[member.index()] -= 1;
        partition
    }

    fn holds(&self, member: MemberIndex, topic: TopicIndex) -> bool {
        self.assignments[member.index()].contains_key(&topic)
    }

    /// Gives the partitions without an owner to the readers with the fewest partitions.
    fn fill(&mut self, topic: TopicIndex) {
        let open = std::mem::take(&mut self.open[topic.index()]);
        if open.is_empty() || self.readers[topic.index()].is_empty() {
            return;
        }
        let readers = self.readers[topic.index()].iter();
        let mut fewest: BinaryHeap<_> = readers.map(|&member| Reverse((self.load[member.index()], member))).collect();
        for partition in open.into_iter().rev() {
            let Some(mut least) = fewest.peek_mut() else { return };
            let Reverse((load, member)) = *least;
            *least = Reverse((load + 1, member));
            drop(least);
            self.give(member, topic, partition);
        }
    }

    /// Moves partitions of the topic from the reader with the most partitions to the reader with the fewest, as long as
    /// the difference is at least two. Returns whether any partition has moved.
    fn even_out(&mut self, topic: TopicIndex) -> bool {
        let mut most = BinaryHeap::new();
        let mut fewest = BinaryHeap::new();
        for &member in &self.readers[topic.index()] {
            fewest.push(Reverse((self.load[member.index()], member)));
            if self.holds(member, topic) {
                most.push((self.load[member.index()], Reverse(member)));
            }
        }
        let mut moved = false;
        while let (Some(&(high, Reverse(from))), Some(&Reverse((low, to)))) = (most.peek(), fewest.peek()) {
            // An entry in a heap may be older than the last move.
            if high != self.load[from.index()] || !self.holds(from, topic) {
                most.pop();
                if self.holds(from, topic) {
                    most.push((self.load[from.index()], Reverse(from)));
                }
                continue;
            }
            if low != self.load[to.index()] {
                fewest.pop();
                fewest.push(Reverse((self.load[to.index()], to)));
                continue;
            }
            if high < low + 2 {
                break;
            }
            let partition = self.take(from, topic);
            self.give(to, topic, partition);
            moved = true;
        }
        moved
    }

    /// Searches for chains from every member, beginning with those that have the most partitions. Returns whether it
    /// found any.
    fn even_out_by_chains(&mut self, search: &mut Search) -> bool {
        let mut order: Vec<MemberIndex> = (0..self.load.len() as u32).map(MemberIndex).collect();
        order.sort_by_key(|member| (Reverse(self.load[member.index()]), *member));
        let mut settled = vec![false; order.len()];
        let mut moved = false;
        for member in order {
            while !settled[member.index()] && search.step_count < SEARCH_STEP_COUNT_MAX {
                match search.run(self, member) {
                    Some(end) => {
                        self.shift(search, member, end);
                        moved = true;
                    }
                    // All members that this member reaches have at least its load less one. If one of them has no more
                    // partitions than this member, a search from it fails as well: it can only reach members that were
                    // reached here.
                    None => {
                        let load = self.load[member.index()];
                        let helpless = search.reached.iter().filter(|other| self.load[other.index()] <= load);
                        helpless.for_each(|other| settled[other.index()] = true);
                    }
                }
            }
        }
        moved
    }

    /// Moves one partition over each link of the chain that ends at `end`.
    fn shift(&mut self, search: &Search, start: MemberIndex, end: MemberIndex) {
        let mut to = end;
        while to != start {
            let (from, topic) = search.came_from[to.index()].expect("the chain goes back to where it starts");
            let partition = self.take(from, topic);
            self.give(to, topic, partition);
            to = from;
        }
    }

    fn owners(self) -> Vec<MemberIndex> {
        let mut owners = vec![MemberIndex::NONE; self.input.partition_count()];
        for (member, assignments) in (0..).map(MemberIndex).zip(&self.assignments) {
            for &partition in assignments.values().flatten() {
                owners[partition] = member;
            }
        }
        owners
    }
}

/// A breadth-first search for a member that has at least two partitions less than the start. Of the nearest such
/// members it finds the one with the fewest partitions.
struct Search {
    /// For each reached member, the member from which it was reached, and the topic of the partition that would move.
    came_from: Vec<Option<(MemberIndex, TopicIndex)>>,
    reached: Vec<MemberIndex>,
    topic_done: Vec<bool>,
    /// Members and topics that all searches so far have looked at.
    step_count: usize,
}

impl Search {
    fn new(member_count: usize, topic_count: usize) -> Search {
        Search {
            came_from: vec![None; member_count],
            reached: Vec::new(),
            topic_done: vec![false; topic_count],
            step_count: 0,
        }
    }

    fn run(&mut self, state: &State<'_>, start: MemberIndex) -> Option<MemberIndex> {
        self.reached.drain(..).for_each(|member| self.came_from[member.index()] = None);
        self.topic_done.fill(false);
        self.reached.push(start);
        self.came_from[start.index()] = Some((start, TopicIndex(0)));
        let mut layer = 0;
        while layer < self.reached.len() {
            let end = self.reached.len();
            for at in layer..end {
                let from = self.reached[at];
                self.step_count += state.assignments[from.index()].len();
                for &topic in state.assignments[from.index()].keys() {
                    if std::mem::replace(&mut self.topic_done[topic.index()], true) {
                        continue;
                    }
                    self.step_count += state.readers[topic.index()].len();
                    for &to in &state.readers[topic.index()] {
                        if self.came_from[to.index()].is_none() {
                            self.came_from[to.index()] = Some((from, topic));
                            self.reached.push(to);
                        }
                    }
                }
            }
            let news = self.reached[end..].iter().copied();
            let fewest = news.min_by_key(|member| (state.load[member.index()], *member));
            if let Some(found) = fewest.filter(|m| state.load[m.index()] + 2 <= state.load[start.index()]) {
                return Some(found);
            }
            layer = end;
        }
        None
    }
}
