//! Compares two texts line by line, through their longest common subsequence.

/// The most pairs of lines that are compared. Beyond it, the part that differs counts as replaced.
const PAIRS_MAX: usize = 4_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Edit {
    Kept,
    Removed,
    Added,
}

/// Lists the lines of both texts in order, each with what happened to it.
pub(crate) fn lines<'t>(old: &'t str, new: &'t str) -> Vec<(Edit, &'t str)> {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let head = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let ends = old[head..].iter().rev().zip(new[head..].iter().rev());
    let tail = ends.take_while(|(a, b)| a == b).count();
    let mut edits: Vec<_> = marked(Edit::Kept, &old[..head]).collect();
    edits.extend(compare(&old[head..old.len() - tail], &new[head..new.len() - tail]));
    edits.extend(marked(Edit::Kept, &old[old.len() - tail..]));
    edits
}

fn compare<'t>(old: &[&'t str], new: &[&'t str]) -> Vec<(Edit, &'t str)> {
    let (mut edits, mut i, mut j) = (Vec::new(), 0, 0);
    if old.len().saturating_mul(new.len()) <= PAIRS_MAX {
        // `common[at(i, j)]` is the length of the subsequence for `old[i..]` and `new[j..]`.
        let at = |i: usize, j: usize| i * (new.len() + 1) + j;
        let mut common = vec![0_u16; at(old.len() + 1, 0)];
        for (i, a) in old.iter().enumerate().rev() {
            for (j, b) in new.iter().enumerate().rev() {
                common[at(i, j)] = if a == b {
                    common[at(i + 1, j + 1)] + 1
                } else {
                    common[at(i + 1, j)].max(common[at(i, j + 1)])
                };
            }
        }

        while i < old.len() && j < new.len() {
            if old[i] == new[j] {
                edits.push((Edit::Kept, old[i]));
                (i, j) = (i + 1, j + 1);
            } else if common[at(i + 1, j)] >= common[at(i, j + 1)] {
                edits.push((Edit::Removed, old[i]));
                i += 1;
            } else {
                edits.push((Edit::Added, new[j]));
                j += 1;
            }
        }
    }

    // If the texts were too long to compare, this marks all of their lines.
    edits.extend(marked(Edit::Removed, &old[i..]).chain(marked(Edit::Added, &new[j..])));
    edits
}

fn marked<'t>(edit: Edit, lines: &[&'t str]) -> impl Iterator<Item = (Edit, &'t str)> {
    lines.iter().map(move |line| (edit, *line))
}

#[cfg(test)]
mod tests {
    use super::Edit::{Added, Kept, Removed};
    use super::*;

    #[test]
    fn only_the_lines_that_differ_are_marked() {
        let expected =
            [(Kept, "a"), (Removed, "b"), (Added, "x"), (Kept, "c"), (Added, "y"), (Kept, "d")];
        assert_eq!(lines("a\nb\nc\nd\n", "a\r\nx\r\nc\r\ny\r\nd"), expected);
        assert_eq!(lines("a\n", "a\na\n"), [(Kept, "a"), (Added, "a")]);
        assert_eq!(lines("a", ""), [(Removed, "a")]);
    }

    #[test]
    fn texts_that_are_too_long_to_compare_lose_no_line() {
        let edits = lines(&"a\n".repeat(3_000), &"b\n".repeat(3_000)).len();
        assert_eq!(edits, 6_000);
    }
}
