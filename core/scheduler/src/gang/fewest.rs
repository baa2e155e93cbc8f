//! The seats of a tree that touch the fewest domains, exactly. Out of scope: which levels a unit has (`levels`).
//!
//! Each domain costs the weight of its level. From the leaves upwards, each part of the tree gets its *offers*:
//! the most seats for each cost. There are about as many offers as leaves, so two parts combine much faster than
//! with one entry per number of seats.

/// So many pairs of offers are faster to try than to divide further.
const PAIRS_MAX: usize = 32;

/// One level of nested domains. A domain counts only within its parent.
#[derive(Debug)]
pub(super) struct NestedLevel {
    /// The domain of each seat.
    pub domains: Vec<u32>,
    /// The cost of each domain that is used.
    pub weight: u128,
    /// Each domain gives a multiple of so many seats.
    pub step: usize,
}

/// The chosen seats, with neighbours adjacent.
#[derive(Debug)]
pub(super) struct SeatChoice {
    pub cost: u128,
    pub seats: Vec<usize>,
}

/// `size` of the seats at the least cost. If costs are equal, it takes small domains, so that large ones stay
/// free, and then the seats with low numbers. `levels` are widest first, `seats` ascend, and `size` is a multiple
/// of each step.
pub(super) fn fewest(levels: &[NestedLevel], seats: &mut [usize], size: usize) -> Option<SeatChoice> {
    let root = TreePart::new(levels, seats, size);
    let mut choice = SeatChoice { cost: root.cost_of(size)?, seats: Vec::with_capacity(size) };
    root.pick(size, &mut choice.seats);
    Some(choice)
}

#[derive(Debug, Clone, Copy, Default)]
struct SeatOffer {
    seats: usize,
    cost: u128,
}

/// A domain, or several with the same parent.
struct TreePart<'a> {
    /// Seats and costs ascend, from no seats at no cost up to the size of the request.
    offers: Vec<SeatOffer>,
    content: PartContent<'a>,
}

enum PartContent<'a> {
    Seats(&'a [usize]),
    /// Parts with the same cost for any number of seats, the smallest first.
    Alike(Vec<TreePart<'a>>),
    /// The first half has the smaller domains.
    Halves(Box<[TreePart<'a>; 2]>),
}

impl<'a> TreePart<'a> {
    fn new(levels: &[NestedLevel], seats: &'a mut [usize], size: usize) -> Self {
        let Some((level, narrower)) = levels.split_first() else {
            let all = SeatOffer { seats: seats.len().min(size), cost: 0 };
            return Self { offers: vec![SeatOffer::default(), all], content: PartContent::Seats(seats) };
        };
        seats.sort_by_key(|seat| level.domains[*seat]);
        let mut domains: Vec<&mut [usize]> =
            seats.chunk_by_mut(|a, b| level.domains[*a] == level.domains[*b]).collect();
        domains.sort_by_key(|domain| (domain.len(), domain[0]));
        let mut runs: Vec<Vec<Self>> = Vec::new();
        for domain in domains {
            let part = Self::new(narrower, domain, size).within(level);
            match runs.last_mut() {
                _ if part.capacity() == 0 => {}
                Some(run) if run[0].is_like(&part) => run.push(part),
                _ => runs.push(vec![part]),
            }
        }
        Self::of_all(runs.into_iter().map(|run| Self::of_alike(run, size)).collect(), size)
    }

    /// The same seats as one domain of the level.
    fn within(mut self, level: &NestedLevel) -> Self {
        for offer in &mut self.offers[1..] {
            offer.cost += level.weight;
            offer.seats -= offer.seats % level.step;
        }
        self.offers.dedup_by_key(|offer| offer.seats);
        self
    }

    fn capacity(&self) -> usize {
        self.offers.last().map_or(0, |offer| offer.seats)
    }

    fn is_like(&self, other: &Self) -> bool {
        matches!((&self.offers[..], &other.offers[..]), ([_, a], [_, b]) if a.cost == b.cost)
    }

    fn cost_of(&self, seats: usize) -> Option<u128> {
        self.offers.get(self.offers.partition_point(|offer| offer.seats < seats)).map(|offer| offer.cost)
    }

    /// Among parts of equal cost, the largest are the best.
    fn of_alike(mut parts: Vec<Self>, size: usize) -> Self {
        if parts.len() == 1 {
            return parts.remove(0);
        }
        parts.sort_by_key(Self::capacity);
        let mut sum = SeatOffer::default();
        let mut offers = vec![sum];
        for part in parts.iter().rev() {
            sum.seats = size.min(sum.seats + part.capacity());
            sum.cost += part.offers[1].cost;
            offers.push(sum);
            if sum.seats == size {
                break;
            }
        }
        Self { offers, content: PartContent::Alike(parts) }
    }

    fn of_all(mut parts: Vec<Self>, size: usize) -> Self {
        if parts.len() < 2 {
            return Self::of_alike(parts, size);
        }
        let second = Self::of_all(parts.split_off(parts.len() / 2), size);
        let first = Self::of_all(parts, size);
        let most = size.min(first.capacity() + second.capacity());
        let offers = combined(&first.offers, &second.offers, most);
        Self { offers, content: PartContent::Halves(Box::new([first, second])) }
    }

    /// Adds the cheapest `count` seats, which the part must have.
    fn pick(&self, mut count: usize, picked: &mut Vec<usize>) {
        match &self.content {
            _ if count == 0 => {}
            PartContent::Seats(seats) => picked.extend(&seats[..count]),
            PartContent::Alike(parts) => {
                for largest in parts.iter().rev() {
                    if largest.capacity() >= count {
                        parts[parts.partition_point(|part| part.capacity() < count)].pick(count, picked);
                        return;
                    }
                    largest.pick(largest.capacity(), picked);
                    count -= largest.capacity();
                }
            }
            PartContent::Halves(halves) => {
                let [first, second] = &**halves;
                let splits = first.offers.iter().filter_map(|offer| {
                    let rest = count.saturating_sub(offer.seats);
                    Some((offer.cost + second.cost_of(rest)?, rest))
                });
                let (_, rest) = splits.min().expect("each offer is the sum of one from each half");
                first.pick(count - rest, picked);
                second.pick(rest, picked);
            }
        }
    }
}

/// The offers of two parts together, for up to `most` seats.
fn combined(first: &[SeatOffer], second: &[SeatOffer], most: usize) -> Vec<SeatOffer> {
    // Using up the larger domains first is nearly the best, so few other pairs need a look.
    let all = second[second.len() - 1];
    let beyond = first.iter().map(|it| SeatOffer { seats: it.seats + all.seats, cost: it.cost + all.cost });
    let mut costs = Vec::with_capacity(most + 1);
    for offer in second.iter().copied().chain(beyond) {
        costs.resize(most.min(offer.seats) + 1, offer.cost);
    }
    improve(&mut costs, &first[1..], &second[..second.len() - 1]);
    let steps = (0..=most).filter(|seats| *seats == 0 || costs.get(seats + 1) != Some(&costs[*seats]));
    steps.map(|seats| SeatOffer { seats, cost: costs[seats] }).collect()
}

/// Lowers `costs`, which are those of at least each number of seats, to the sums of an offer from each list.
fn improve(costs: &mut [u128], first: &[SeatOffer], second: &[SeatOffer]) {
    let most = costs.len() - 1;
    let (Some(one), Some(other)) = (first.last(), second.last()) else { return };
    // No pair has more seats than the last offers, or costs less than the first ones.
    if costs[most.min(one.seats + other.seats)] <= first[0].cost + second[0].cost {
        return;
    }
    if first.len() * second.len() > PAIRS_MAX {
        let (long, short) = if first.len() < second.len() { (second, first) } else { (first, second) };
        let (low, high) = long.split_at(long.len() / 2);
        improve(costs, low, short);
        improve(costs, high, short);
        return;
    }
    for one in first {
        for other in second {
            let cost = one.cost + other.cost;
            let mut seats = most.min(one.seats + other.seats);
            // It ends at the latest with no seats, which cost nothing.
            while cost < costs[seats] {
                costs[seats] = cost;
                seats -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::jobs::retry::mix;

    fn random_offers(seed: u64) -> Vec<SeatOffer> {
        let mut sum = SeatOffer::default();
        let mut offers = vec![sum];
        for roll in (0..40).map(|n| mix(seed * 100 + n)) {
            sum.seats += 1 + (roll % 4) as usize;
            sum.cost += if roll % 7 == 1 { 1_000 } else { 1 };
            offers.push(sum);
        }
        offers
    }

    #[test]
    fn combined_offers_skip_no_better_pair() {
        for seed in 0..20 {
            let first = random_offers(seed);
            let second = random_offers(seed + 1);
            let part = TreePart { offers: combined(&first, &second, 150), content: PartContent::Seats(&[]) };
            for seats in 0..=150 {
                let costs = first.iter().filter_map(|one| {
                    Some(one.cost + second.iter().find(|other| one.seats + other.seats >= seats)?.cost)
                });
                assert_eq!(part.cost_of(seats), costs.min(), "seed {seed}, {seats} seats");
            }
        }
    }
}
