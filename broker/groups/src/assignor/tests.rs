//! Checks of assignments: complete, even, and stable as long as nothing changes.

use std::collections::BTreeSet;
use std::time::Instant;

use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::*;

fn topics(indexes: impl IntoIterator<Item = u32>) -> Arc<[TopicIndex]> {
    indexes.into_iter().map(TopicIndex).collect()
}

fn input(topic_sizes: &[u32], members: &[&[u32]]) -> AssignmentInput {
    let members = members.iter().map(|indexes| topics(indexes.iter().copied())).collect();
    let mut input = AssignmentInput { topics: topic_sizes.to_vec(), members, previous: Vec::new() };
    input.previous = vec![MemberIndex::NONE; input.partition_count()];
    input
}

fn loads(input: &AssignmentInput, owners: &[MemberIndex]) -> Vec<usize> {
    let mut loads = vec![0; input.members.len()];
    owners.iter().filter(|owner| **owner != MemberIndex::NONE).for_each(|owner| loads[owner.index()] += 1);
    loads
}

fn owned(owners: &[MemberIndex], member: u32) -> Vec<usize> {
    (0..owners.len()).filter(|&partition| owners[partition] == MemberIndex(member)).collect()
}

fn moved(before: &[MemberIndex], after: &[MemberIndex]) -> usize {
    before.iter().zip(after).filter(|(before, after)| **before != MemberIndex::NONE && before != after).count()
}

/// Checks that every partition is assigned to a reader of its topic, if the topic has readers.
fn check_whole(input: &AssignmentInput, owners: &[MemberIndex]) {
    let starts = input.starts();
    for (topic, readers) in input.readers().iter().enumerate() {
        for owner in &owners[starts[topic]..starts[topic + 1]] {
            assert!(if readers.is_empty() { *owner == MemberIndex::NONE } else { readers.contains(owner) });
        }
    }
}

/// Checks that no chain of moves would make the assignment more even: every member that another one reaches has at most
/// one partition less.
fn check_fair(input: &AssignmentInput, owners: &[MemberIndex]) {
    let loads = loads(input, owners);
    let starts = input.starts();
    let readers = input.readers();
    for start in 0..input.members.len() {
        let mut reached = BTreeSet::from([start]);
        let mut todo = vec![start];
        while let Some(member) = todo.pop() {
            for topic in 0..input.topics.len() {
                if owners[starts[topic]..starts[topic + 1]].contains(&MemberIndex(member as u32)) {
                    todo.extend(
                        readers[topic].iter().map(|reader| reader.index()).filter(|reader| reached.insert(*reader)),
                    );
                }
            }
        }
        let fewest = reached.iter().map(|member| loads[*member]).min().unwrap_or(0);
        assert!(loads[start] <= fewest + 1, "{start} has {} and reaches one with {fewest}: {owners:?}", loads[start]);
    }
}

fn random(rng: &mut SmallRng) -> AssignmentInput {
    let sizes: Vec<u32> = (0..rng.random_range(1..6)).map(|_| rng.random_range(0..9)).collect();
    let alike = rng.random_bool(0.3);
    let read = |rng: &mut SmallRng| {
        let count = rng.random_range(0..=sizes.len());
        let mut chosen = (0..sizes.len() as u32).sample(rng, count);
        chosen.sort_unstable();
        topics(chosen)
    };
    let first = read(rng);
    let members: Vec<_> = (0..rng.random_range(0..8)).map(|_| if alike { first.clone() } else { read(rng) }).collect();
    let mut input = AssignmentInput { topics: sizes, previous: Vec::new(), members };
    let owner = |rng: &mut SmallRng| {
        let drawn = rng.random_range(0..=input.members.len() as u32);
        if drawn as usize == input.members.len() { MemberIndex::NONE } else { MemberIndex(drawn) }
    };
    input.previous = (0..input.partition_count()).map(|_| owner(rng)).collect();
    input
}

#[test]
fn random_assignments_are_complete_even_and_stable() {
    for seed in 0..4_000 {
        let mut input = random(&mut SmallRng::seed_from_u64(seed));
        println!("seed {seed}");
        for assignor in Assignor::ALL {
            let owners = assignor.assign(&input);
            check_whole(&input, &owners);
            if assignor == Assignor::Uniform {
                check_fair(&input, &owners);
            }
            let before = std::mem::replace(&mut input.previous, owners);
            assert_eq!(assignor.assign(&input), input.previous, "nothing changed, and nothing moves");
            input.previous = before;
        }
    }
}

#[test]
fn members_with_equal_subscriptions_move_as_few_partitions_as_possible() {
    for seed in 0..2_000 {
        println!("seed {seed}");
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut input = random(&mut rng);
        input.members.iter_mut().for_each(|member| *member = topics(0..input.topics.len() as u32));
        let member_count = input.members.len();
        if member_count == 0 {
            continue;
        }
        let owners = Assignor::Uniform.assign(&input);
        let least = owners.len() / member_count;
        let extra = owners.len() % member_count;
        let had = loads(&input, &input.previous);
        let over = had.iter().filter(|had| **had > least).count();
        let surplus: usize = had.iter().map(|had| had.saturating_sub(least)).sum();
        assert_eq!(moved(&input.previous, &owners), surplus - over.min(extra));
    }
}

#[test]
fn small_groups_have_the_expected_loads() {
    for (partitions, members, expected) in [
        (4, 2, vec![2, 2]),
        (6, 3, vec![2, 2, 2]),
        (6, 4, vec![2, 2, 1, 1]),
        (3, 5, vec![1, 1, 1, 0, 0]),
        (6, 1, vec![6]),
    ] {
        let input = input(&[partitions], &vec![&[0][..]; members]);
        for assignor in Assignor::ALL {
            assert_eq!(loads(&input, &assignor.assign(&input)), expected, "{assignor:?}");
        }
    }
}

#[test]
fn a_new_member_gets_partitions_from_the_most_loaded_members() {
    let mut input = input(&[9], &[&[0], &[0]]);
    input.previous = Assignor::Uniform.assign(&input);
    input.members.push(topics([0]));
    let owners = Assignor::Uniform.assign(&input);
    assert_eq!(loads(&input, &owners), [3, 3, 3]);
    assert_eq!(moved(&input.previous, &owners), 3);
}

#[test]
fn the_range_assignor_splits_topics_of_equal_size_alike() {
    let input = input(&[5, 5, 2], &[&[0, 1, 2], &[0, 1, 2], &[0, 1, 2]]);
    let owners = Assignor::Range.assign(&input);
    assert_eq!(owned(&owners, 0), [0, 1, 5, 6, 10]);
    assert_eq!(owned(&owners, 1), [2, 3, 7, 8, 11]);
    assert_eq!(owned(&owners, 2), [4, 9]);
}

#[test]
fn the_range_assignor_splits_a_topic_among_its_subscribers() {
    let input = input(&[3, 2], &[&[0], &[0, 1], &[1]]);
    let owners = Assignor::Range.assign(&input);
    assert_eq!(owned(&owners, 0), [0, 1]);
    assert_eq!(owned(&owners, 1), [2, 3]);
    assert_eq!(owned(&owners, 2), [4]);
}

#[test]
fn a_chain_of_moves_evens_out_loads_that_single_moves_cannot() {
    // Members 0 and 1 read topic 0, members 1 and 2 read topic 1. Member 0 can relieve itself only through member 1.
    let mut input = input(&[4, 2], &[&[0], &[0, 1], &[1]]);
    input.previous = [0, 0, 0, 1, 1, 1].map(MemberIndex).to_vec();
    let owners = Assignor::Uniform.assign(&input);
    assert_eq!(loads(&input, &owners), [2, 2, 2]);
    check_fair(&input, &owners);
}

#[test]
fn assignor_names_match_the_wire_protocol() {
    assert_eq!(Assignor::find("uniform"), Some(Assignor::Uniform));
    assert_eq!(Assignor::find("range"), Some(Assignor::Range));
    assert_eq!(Assignor::find("Range"), None);
    assert_eq!(Assignor::ALL[0], Assignor::default());
}

/// Prints the time that large assignments take, and checks their results.
#[test]
fn ten_thousand_partitions_are_assigned_to_a_thousand_members() {
    let everything = topics(0..100);
    let alike = AssignmentInput {
        topics: vec![100; 100],
        members: vec![everything; 1_000],
        previous: vec![MemberIndex::NONE; 10_000],
    };
    let mut rng = SmallRng::seed_from_u64(7);
    let mut differ = alike.clone();
    for member in &mut differ.members {
        let mut chosen = (0..100).sample(&mut rng, 40);
        chosen.sort_unstable();
        *member = topics(chosen);
    }
    // Member 0 had all partitions, and all other members are new.
    let mut crowded = differ.clone();
    crowded.members[0] = topics(0..100);
    crowded.previous = vec![MemberIndex(0); 10_000];
    for (name, input) in [("alike", alike), ("differ", differ), ("crowded", crowded)] {
        for assignor in Assignor::ALL {
            let start = Instant::now();
            let owners = assignor.assign(&input);
            println!("{name} {}: {:?}", assignor.name(), start.elapsed());
            check_whole(&input, &owners);
            if assignor == Assignor::Uniform {
                assert!(loads(&input, &owners).iter().all(|load| *load == 10));
            }
        }
    }
}
