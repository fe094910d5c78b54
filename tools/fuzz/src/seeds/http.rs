//! Seeds of the HTTP produce calls, and of the console's filters and searches.

const ORDER: &str = concat!(
    r#"{"id":9007199254740993,"total":120.50,"paid":true,"note":null,"tags":["red","rock \"n\" roll"],"gifts":[],"#,
    r#""customer":{"name":"Zo\u00eb O'Brien \ud83d\ude80","city":"New York","url":"https:\/\/a\/b","ΟΔΟΣ":"İ, ß"},"#,
    r#""items":[{"sku":"A1","count":-1e2},{"sku":"B2","count":5}],"grid":[[1,2],[3]],"a/b ~.":1}"#,
);

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    let with_order = |line: &str| format!("{line}\n{ORDER}");
    let seeds = match target {
        "http-produce" => vec![
            format!(r#"{{"records":[{{"key":"k","value":{ORDER},"partition":3}},{{"value":[1,{{}}]}},{{}}]}}"#),
            r#" { "value_schema_id": null, "r\u0065cords": [ {"key": "\/\/8=", "value": null}, {"value": "YQ=="} ] } "#
                .to_owned(),
            r#"{"records":[{"key":12345678901234567890123,"value":1e999}]}"#.to_owned(),
        ],
        "http-webhook" => [
            "key=a%20b+c&partition=3&header=X-Event",
            "header=content-type&header=x-%65vent&token=cookie&authorization",
        ]
        .map(str::to_owned)
        .into(),
        "record-filter" => [
            "customer.city = New York and total > 100",
            r#"$.customer['name'] contains "ZO\u00cb" AND id != 9007199254740992"#,
            r#"items[1].sku=='B2' and items.count <= -1.0e2 and ["a/b ~."] >= 1"#,
            "grid[0][1] < 3 and gifts != null and note = None and paid = true and tags contains roll",
        ]
        .map(with_order)
        .into(),
        "record-search" => vec![
            with_order("zoë o'brien 🚀"),
            with_order(r#""city": "New York", "url""#),
            with_order("[1, 2]"),
            "é\n\0\0\0\0\x07\u{feff}[NaN, \"\\u00e9\"]".to_owned(),
            "Zoë\nINFO body=\"Zo\\u00eb\"".to_owned(),
        ],
        _ => return None,
    };
    Some(seeds.into_iter().map(String::into_bytes).collect())
}
