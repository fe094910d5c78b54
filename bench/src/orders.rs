//! The records of the `compressed` workload: orders of a shop in JSON, from a seeded generator. Pure.
//!
//! The time that a broker needs to decompress a batch depends on what is in it, so these records look like real events.
//! Their field names and many values repeat, while ids, amounts and addresses differ from one record to the next.

use rand::RngExt;
use rand::rngs::SmallRng;

const NAMES: &[&str] = &[
    "Amara", "Ben", "Carlos", "Dana", "Elif", "Farid", "Grace", "Hana", "Ivan", "Julia", "Kenji", "Lena", "Mateo",
    "Nora", "Omar", "Priya",
];
const CITIES: &[(&str, &str)] = &[
    ("Berlin", "DE"),
    ("Chicago", "US"),
    ("Lagos", "NG"),
    ("Lisbon", "PT"),
    ("Melbourne", "AU"),
    ("Mumbai", "IN"),
    ("Osaka", "JP"),
    ("Toronto", "CA"),
];
const STREETS: &[&str] = &["Harbor Road", "Main Street", "Market Square", "Mill Lane", "Park Avenue", "Station Road"];
/// The SKU, name, category and price in cents of each product.
const PRODUCTS: &[(&str, &str, &str, u32)] = &[
    ("BK-20417", "Field guide to river birds", "books", 2490),
    ("CL-73150", "Waterproof hiking jacket", "clothing", 12900),
    ("CL-10862", "Merino wool socks", "clothing", 1650),
    ("EL-55931", "Wireless headphones", "electronics", 8999),
    ("EL-38204", "USB-C charging cable", "electronics", 1199),
    ("GR-90478", "Espresso beans, dark roast", "groceries", 1425),
    ("HM-46329", "Cast iron frying pan", "home", 3995),
    ("HM-61785", "Adjustable desk lamp", "home", 4550),
];
const STATUSES: &[&str] = &["created", "paid", "packed", "shipped", "delivered"];
const NOTES: &[&str] = &["Please ring twice. ", "Leave it with a neighbor. ", "This is a gift. ", "Call on arrival. "];

/// The start and the end of the last field, whose text brings a record to its exact size.
const NOTE_START: &str = "\"note\":\"";
const NOTE_END: &str = "\"}";

/// Returns an order of exactly this size. A small one has fewer fields, and a large one has more items. It is valid
/// JSON unless even an empty note does not fit.
pub(crate) fn order(rng: &mut SmallRng, bytes: usize) -> Vec<u8> {
    let room = bytes.saturating_sub(NOTE_START.len() + NOTE_END.len());
    let mut json = "{".to_owned();
    for field in fields(rng) {
        if json.len() + field.len() < room {
            json += &field;
            json.push(',');
        }
    }

    let mut separator = "\"items\":[";
    loop {
        let item = item(rng);
        if json.len() + separator.len() + item.len() + "],".len() > room {
            break;
        }
        json.extend([separator, &item]);
        separator = ",";
    }
    if separator == "," {
        json += "],";
    }

    json += NOTE_START;
    while json.len() < bytes {
        json += pick(rng, NOTES);
    }
    json.truncate(bytes.saturating_sub(NOTE_END.len()));
    json += NOTE_END;
    json.truncate(bytes);
    json.into_bytes()
}

fn fields(rng: &mut SmallRng) -> [String; 7] {
    let customer_id = rng.random_range(100_000..1_000_000);
    let name = pick(rng, NAMES);
    let email = format!("{}{}@example.com", name.to_lowercase(), customer_id % 1_000);
    let street = format!("{} {}", rng.random_range(1..200), pick(rng, STREETS));
    let (city, country) = pick(rng, CITIES);
    let method = pick(rng, &["card", "invoice", "wallet"]);
    let total = rng.random_range(1_000..100_000);
    [
        format!(r#""order_id":"{:032x}""#, rng.random::<u128>()),
        format!(r#""status":"{}""#, pick(rng, STATUSES)),
        format!(r#""updated_at":"2026-03-14T09:26:{:06.3}Z""#, rng.random_range(0.0..59.0)),
        format!(r#""channel":"{}""#, pick(rng, &["web", "ios", "android"])),
        format!(r#""customer":{{"id":{customer_id},"name":"{name}","email":"{email}"}}"#),
        format!(r#""shipping_address":{{"street":"{street}","city":"{city}","country":"{country}"}}"#),
        format!(r#""payment":{{"method":"{method}","currency":"EUR","total_cents":{total}}}"#),
    ]
}

fn item(rng: &mut SmallRng) -> String {
    let (sku, name, category, price) = pick(rng, PRODUCTS);
    let quantity = rng.random_range(1..5);
    format!(r#"{{"sku":"{sku}","name":"{name}","category":"{category}","price_cents":{price},"quantity":{quantity}}}"#)
}

fn pick<T: Copy>(rng: &mut SmallRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn an_order_has_its_exact_size_and_is_json_if_that_fits() {
        let mut rng = SmallRng::seed_from_u64(0);
        for bytes in (0..1_200).chain([100_000]) {
            let order = order(&mut rng, bytes);
            assert_eq!(order.len(), bytes);
            let is_json = serde_json::from_slice::<serde_json::Value>(&order).is_ok();
            assert!(is_json || bytes < r#"{"note":""}"#.len(), "{}", String::from_utf8_lossy(&order));
        }
    }
}
