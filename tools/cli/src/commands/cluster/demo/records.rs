//! The made-up records of the demo's shop. Each one is a function of its number, and the clock says which numbers are
//! due, so an order, its payment and its email agree without any shared state, even across restarts.

use std::f64::consts::TAU;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::Range;
use std::time::{Duration, SystemTime};

pub(in super::super) const ORDERS: Stream =
    Stream { topic: "orders", client: "checkout", per_second: 5.0, record: order };
pub(super) const PAYMENTS: Stream = Stream { topic: "payments", client: "payment-gateway", record: payment, ..ORDERS };
pub(super) const EMAILS: Stream = Stream { topic: "emails", client: "notifications", record: email, ..ORDERS };
pub(super) const PAGE_VIEWS: Stream =
    Stream { topic: "page-views", client: "storefront", per_second: 24.0, record: page_view };

pub(super) const PAYMENT_SCHEMA: &str = r#"{"type": "record", "name": "Payment", "namespace": "shop", "fields": [
  {"name": "order_id", "type": "long"},
  {"name": "amount", "type": "double"},
  {"name": "currency", "type": "string"},
  {"name": "method", "type": {"type": "enum", "name": "Method", "symbols": ["CARD", "WALLET", "INVOICE"]}}
]}"#;

/// Name, city and email address.
const CUSTOMERS: [(&str, &str, &str); 12] = [
    ("Zoë", "Amsterdam", "zoe"),
    ("Haruto", "Osaka", "haruto"),
    ("Amara", "Lagos", "amara"),
    ("Mateo", "Bogotá", "mateo"),
    ("Priya", "Pune", "priya"),
    ("Søren", "Aarhus", "soren"),
    ("Yui", "Osaka", "yui"),
    ("Olivia", "Toronto", "olivia"),
    ("João", "Porto", "joao"),
    ("Leila", "Lyon", "leila"),
    ("Noah", "Melbourne", "noah"),
    ("Min-jun", "Busan", "minjun"),
];
/// Name and price in cents.
const PRODUCTS: [(&str, u64); 7] = [
    ("sencha", 1250),
    ("oolong", 1590),
    ("matcha", 2475),
    ("mug", 1400),
    ("teapot", 4995),
    ("kettle", 8900),
    ("strainer", 649),
];
/// A domain that does not exist, so that emails to it become dead letters.
const MISTYPED_DOMAIN: &str = "exmaple.invalid";
/// The length in seconds and the relative height of the waves in the traffic.
const WAVES: [(f64, f64); 2] = [(170.0, 0.2), (47.0, 0.12)];

/// The traffic of one topic.
#[derive(Clone, Copy)]
pub(in super::super) struct Stream {
    pub(in super::super) topic: &'static str,
    pub(super) client: &'static str,
    per_second: f64,
    /// Returns the key and the JSON value of a record.
    pub(super) record: fn(u64) -> (String, String),
}

impl Stream {
    /// Returns the numbers of the records that have become due within the last `period`.
    pub(super) fn due_within(&self, period: Duration) -> Range<u64> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.count_at(now.saturating_sub(period))..self.count_at(now)
    }

    /// Integrates the rate since 1970.
    fn count_at(&self, time: Duration) -> u64 {
        let seconds = time.as_secs_f64();
        let waves = WAVES.map(|(length, height)| height * length / TAU * (seconds * TAU / length).sin());
        (self.per_second * (seconds + waves.iter().sum::<f64>())) as u64
    }
}

/// Decides whether an attempt to send an email works. Some only work the second time, and a few never do.
pub(super) fn is_delivered(email: &str, attempt: u16) -> bool {
    !email.contains(MISTYPED_DOMAIN) && (attempt > 1 || !hash(email).is_multiple_of(10))
}

fn order(number: u64) -> (String, String) {
    let (id, total) = (order_id(number), total(number));
    let (name, city, _) = pick(&CUSTOMERS, number);
    let items = basket(number).map(|(product, quantity, _)| format!(r#"{{"sku":"{product}","quantity":{quantity}}}"#));
    let items = items.collect::<Vec<_>>().join(",");
    let customer = format!(r#"{{"name":"{name}","city":"{city}"}}"#);
    (id.to_string(), format!(r#"{{"id":{id},"customer":{customer},"total":{total},"items":[{items}]}}"#))
}

fn payment(number: u64) -> (String, String) {
    let (id, total) = (order_id(number), total(number));
    let method = pick(&["CARD", "CARD", "CARD", "WALLET", "INVOICE"], (number, "method"));
    (id.to_string(), format!(r#"{{"order_id":{id},"amount":{total},"currency":"EUR","method":"{method}"}}"#))
}

fn email(number: u64) -> (String, String) {
    let id = order_id(number);
    let (.., user) = pick(&CUSTOMERS, number);
    let domain = if number.is_multiple_of(61) { MISTYPED_DOMAIN } else { "example.com" };
    (id.to_string(), format!(r#"{{"to":"{user}@{domain}","template":"order-confirmation","order_id":{id}}}"#))
}

fn page_view(number: u64) -> (String, String) {
    let session = format!("{:08x}", hash((number / 500, hash(number) % 40)) >> 32);
    let product = format!("/products/{}", pick(&PRODUCTS, (number, "product")).0);
    let path = pick(&["/", "/search", "/cart", &product, &product, &product], (number, "path"));
    let device = pick(&["phone", "phone", "desktop", "tablet"], &session);
    let load_ms = 40 + hash((number, "load")) % 300;
    let value = format!(r#"{{"path":"{path}","session":"{session}","device":"{device}","load_ms":{load_ms}}}"#);
    (session, value)
}

fn order_id(number: u64) -> u64 {
    1_000_000 + number % 9_000_000
}

/// Returns the product, quantity and price of each line of an order.
fn basket(number: u64) -> impl Iterator<Item = (&'static str, u64, u64)> {
    let first = hash((number, "first")) as usize % PRODUCTS.len();
    let products = PRODUCTS.into_iter().cycle().skip(first).step_by(3).take(pick(&[1, 1, 2, 2, 3], (number, "lines")));
    products.map(move |(product, cents)| (product, pick(&[1, 1, 1, 2, 3], (number, product)), cents))
}

fn total(number: u64) -> String {
    let cents: u64 = basket(number).map(|(_, quantity, cents)| quantity * cents).sum();
    format!("{}.{:02}", cents / 100, cents % 100)
}

fn pick<T: Copy>(choices: &[T], seed: impl Hash) -> T {
    choices[hash(seed) as usize % choices.len()]
}

fn hash(seed: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(seed)
}
