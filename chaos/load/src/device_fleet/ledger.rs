//! The fate of each message of a fleet. A message is finished when it is acknowledged and has reached its device.

use holdfast_chaos_net::seed::Seed;

/// A payload begins with the number of its message.
const NUMBER_BYTES: usize = 8;

struct Message {
    /// In microseconds.
    created_at: u64,
    receiver: u32,
    is_acked: bool,
    is_delivered: bool,
}

/// What a PUBLISH from the broker was.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// With its latency in microseconds.
    First(u64),
    Repeated,
    /// Damaged, or for another device.
    Wrong,
}

pub(super) struct Ledger {
    payload_bytes: usize,
    messages: Vec<Message>,
    pub(super) acked: u64,
    pub(super) delivered: u64,
    pub(super) unfinished: u64,
}

impl Ledger {
    pub(super) fn new(payload_bytes: usize) -> Self {
        let payload_bytes = payload_bytes.max(NUMBER_BYTES);
        Self { payload_bytes, messages: Vec::new(), acked: 0, delivered: 0, unfinished: 0 }
    }

    pub(super) fn created(&self) -> u64 {
        self.messages.len() as u64
    }

    /// Returns the number of the new message.
    pub(super) fn create(&mut self, receiver: usize, now: u64) -> usize {
        let receiver = receiver as u32;
        self.messages.push(Message { created_at: now, receiver, is_acked: false, is_delivered: false });
        self.unfinished += 1;
        self.messages.len() - 1
    }

    pub(super) fn receiver(&self, number: usize) -> usize {
        self.messages[number].receiver as usize
    }

    /// The number, and random bytes that follow from it.
    pub(super) fn payload(&self, number: usize) -> Vec<u8> {
        let mut seed = Seed::new(number as u64).branch();
        let mut payload = Vec::with_capacity(self.payload_bytes + NUMBER_BYTES);
        payload.extend((number as u64).to_be_bytes());
        while payload.len() < self.payload_bytes {
            payload.extend(seed.bits().to_le_bytes());
        }
        payload.truncate(self.payload_bytes);
        payload
    }

    /// Returns the age of the message in microseconds. The caller acknowledges each message once.
    pub(super) fn acknowledge(&mut self, number: usize, now: u64) -> u64 {
        let message = &mut self.messages[number];
        message.is_acked = true;
        self.acked += 1;
        self.unfinished -= u64::from(message.is_delivered);
        now - message.created_at
    }

    pub(super) fn deliver(&mut self, receiver: usize, payload: &[u8], now: u64) -> Delivery {
        let Some(number) = payload.first_chunk().map(|bytes| u64::from_be_bytes(*bytes) as usize) else {
            return Delivery::Wrong;
        };
        if number >= self.messages.len()
            || self.receiver(number) != receiver
            || self.payload(number) != payload
        {
            return Delivery::Wrong;
        }
        let message = &mut self.messages[number];
        if std::mem::replace(&mut message.is_delivered, true) {
            return Delivery::Repeated;
        }
        self.delivered += 1;
        self.unfinished -= u64::from(message.is_acked);
        Delivery::First(now - message.created_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_delivery_does_not_hide_a_lost_one() {
        let mut ledger = Ledger::new(20);
        let numbers = [3, 3].map(|receiver| ledger.create(receiver, 10));
        assert_eq!(numbers.map(|number| ledger.acknowledge(number, 12)), [2, 2]);
        let payload = ledger.payload(numbers[0]);
        assert_eq!(ledger.deliver(3, &payload, 15), Delivery::First(5));
        assert_eq!(ledger.deliver(3, &payload, 16), Delivery::Repeated);
        assert_eq!(ledger.unfinished, 1);
    }

    #[test]
    fn a_damaged_message_and_that_of_another_device_are_no_deliveries() {
        let mut ledger = Ledger::new(20);
        let number = ledger.create(3, 0);
        let payload = ledger.payload(number);
        for (receiver, payload) in [(4, &payload[..]), (3, &payload[..19]), (3, &[0xff; 20]), (3, &[])] {
            assert_eq!(ledger.deliver(receiver, payload, 1), Delivery::Wrong);
        }
    }
}
