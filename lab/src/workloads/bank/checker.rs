//! Checks the invariants of the accounts and the ledger.

use std::collections::BTreeMap;

use super::{BALANCE, Step, Transfer};
use crate::histories::{Operation, Status};

/// What is wrong, in words.
pub(super) fn judge(history: &[Operation<Step>], accounts: u64) -> Vec<String> {
    let total = accounts.cast_signed() * BALANCE;
    let mut wrong = Vec::new();
    let mut last = None;
    for (line, operation) in (1..).zip(history) {
        match &operation.value {
            Step::Audit(Some(sum)) if operation.status == Status::Ok && *sum != total => {
                wrong.push(format!("line {line}: the accounts sum to {sum}, not {total}"));
            }
            Step::Books(balances, ledger) if operation.status == Status::Ok => {
                last = Some((balances, ledger));
            }
            _ => {}
        }
    }
    if let Some((balances, ledger)) = last {
        wrong.extend(entries(history, ledger));
        wrong.extend(sheet(history, balances, ledger, accounts));
    }
    wrong
}

/// Compares the ledger with what clients were told.
fn entries(history: &[Operation<Step>], ledger: &[Transfer]) -> Vec<String> {
    let transfers = history.iter().filter_map(|operation| match operation.value {
        Step::Transfer(transfer) => Some((transfer.id, (transfer, operation.status))),
        _ => None,
    });
    let mut transfers: BTreeMap<_, _> = transfers.collect();
    let mut wrong = Vec::new();
    for entry in ledger {
        let id = entry.id;
        match transfers.remove(&id) {
            None => wrong.push(format!("entry {id} is in the ledger too many times")),
            Some((_, Status::Failed)) => wrong.push(format!("entry {id} had failed")),
            Some((transfer, _)) if transfer != *entry => {
                wrong.push(format!("it was {transfer:?}, the ledger has {entry:?}"));
            }
            Some(_) => {}
        }
    }
    let lost = transfers.iter().filter(|(_, (_, status))| *status == Status::Ok);
    wrong.extend(lost.map(|(id, _)| format!("entry {id} was acknowledged but is missing")));
    wrong
}

/// Compares each balance with the ledger and with what was moved without an entry, which may leave
/// a choice.
fn sheet(
    history: &[Operation<Step>],
    balances: &[(u64, i64)],
    ledger: &[Transfer],
    accounts: u64,
) -> Vec<String> {
    let mut bounds: BTreeMap<u64, [i64; 2]> =
        (0..accounts).map(|account| (account, [BALANCE; 2])).collect();
    let mut change = |transfer: &Transfer, certain: bool| {
        let Transfer { source, target, amount, .. } = *transfer;
        for (account, amount) in [(source, -amount), (target, amount)] {
            let [least, most] = bounds.entry(account).or_default();
            *least += if certain { amount } else { amount.min(0) };
            *most += if certain { amount } else { amount.max(0) };
        }
    };
    ledger.iter().for_each(|entry| change(entry, true));
    for operation in history.iter().filter(|operation| operation.status != Status::Failed) {
        if let Step::Silent(transfer) = &operation.value {
            change(transfer, operation.status == Status::Ok);
        }
    }
    let mut found: BTreeMap<_, _> = balances.iter().copied().collect();
    let mut wrong = Vec::new();
    for (account, [least, most]) in bounds {
        let balance = found.remove(&account);
        if !balance.is_some_and(|balance| (least..=most).contains(&balance)) {
            let range = if least == most { String::new() } else { format!(" to {most}") };
            wrong.push(format!("account {account} has {balance:?}, by the ledger {least}{range}"));
        }
    }
    let total: i64 = balances.iter().map(|(_, balance)| balance).sum();
    if total != accounts.cast_signed() * BALANCE || !found.is_empty() {
        wrong.push(format!("the final balances sum to {total}: {balances:?}"));
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::operation;

    const ACCOUNTS: u64 = 4;

    /// Transfers, of which some have happened, with an audit after each, and the books in the end.
    fn happened(chance: &mut Chance) -> Vec<Operation<Step>> {
        let mut balances: Vec<_> = (0..ACCOUNTS).map(|account| (account, BALANCE)).collect();
        let (mut history, mut ledger) = (Vec::new(), Vec::new());
        for id in 0..chance.below(40) {
            let (source, target) = (chance.below(ACCOUNTS), chance.below(ACCOUNTS));
            let amount = chance.below(50).cast_signed();
            let transfer = Transfer { id, source, target, amount };
            let (status, happens) = chance.outcome();
            let silent = chance.below(3) == 0;
            if happens {
                balances[usize::try_from(source).expect("few")].1 -= amount;
                balances[usize::try_from(target).expect("few")].1 += amount;
                ledger.extend((!silent).then_some(transfer));
            }
            let step = if silent { Step::Silent(transfer) } else { Step::Transfer(transfer) };
            history.push(operation(0, id, id, status, step));
            let sum = balances.iter().map(|(_, balance)| balance).sum();
            history.push(operation(0, id, id, Status::Ok, Step::Audit(Some(sum))));
        }
        history.push(operation(1, 99, 99, Status::Ok, Step::Books(balances, ledger)));
        history
    }

    #[test]
    fn books_that_were_kept_are_accepted() {
        for seed in 0..3_000 {
            let history = happened(&mut Chance(seed));
            assert_eq!(judge(&history, ACCOUNTS), [""; 0], "seed {seed}: {history:?}");
        }
    }

    #[test]
    fn books_that_were_cooked_are_not() {
        let transfer = Transfer { id: 7, source: 0, target: 1, amount: 10 };
        let (after, before) = (vec![(0, 90), (1, 110)], vec![(0, 100), (1, 100)]);
        let with = |status, step, balances: &Vec<_>, ledger: &[Transfer]| {
            let end = Step::Books(balances.clone(), ledger.to_vec());
            let history = [operation(0, 0, 1, status, step), operation(1, 2, 3, Status::Ok, end)];
            judge(&history, 2).join("; ")
        };
        let (ok, failed) = (Status::Ok, Status::Failed);
        let entered = Step::Transfer(transfer);
        assert_eq!(with(ok, entered.clone(), &after, &[transfer]), "");
        assert_eq!(
            with(ok, entered.clone(), &before, &[]),
            "entry 7 was acknowledged but is missing"
        );
        assert_eq!(with(failed, entered.clone(), &after, &[transfer]), "entry 7 had failed");
        let twice = [transfer; 2];
        assert!(with(ok, entered.clone(), &after, &twice).starts_with("entry 7 is in the ledger"));
        let lost = with(ok, entered.clone(), &vec![(0, 100), (1, 110)], &[transfer]);
        assert_eq!(
            lost,
            "account 0 has Some(100), by the ledger 90; \
             the final balances sum to 210: [(0, 100), (1, 110)]"
        );
        let silent = Step::Silent(transfer);
        assert_eq!(with(Status::Unknown, silent.clone(), &before, &[]), "");
        assert_eq!(with(Status::Unknown, silent.clone(), &after, &[]), "");
        assert!(!with(ok, silent, &before, &[]).is_empty());
        let audit = with(ok, Step::Audit(Some(190)), &before, &[]);
        assert_eq!(audit, "line 1: the accounts sum to 190, not 200");
        assert_eq!(with(ok, Step::Audit(None), &before, &[]), "");
    }
}
