use super::*;

const PLAIN: &str = "region,east,west,eu\neast,0,66.5,64\nwest,66.5,0,146\neu,64,146,0\n";

fn parse(text: &str) -> Topology {
    Topology::parse("x", text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn only(text: &str, list: &str) -> Result<Topology, String> {
    let names: Vec<String> = list.split(',').map(str::to_owned).collect();
    Topology::parse_only("x", text, &names).map_err(|error| error.to_string())
}

fn micros(micros: u64) -> Duration {
    Duration::from_micros(micros)
}

#[test]
fn shipped_topologies_load() {
    for name in Topology::shipped() {
        assert_eq!(Topology::load(name).expect("a shipped topology").name(), name);
    }
    let world = Topology::load("world-10").expect("shipped");
    assert_eq!(world.regions().len(), 10);
    let (tokyo, london) = (world.region("tokyo").unwrap(), world.region("london").unwrap());
    assert_eq!(world.round_trip(tokyo, london), Duration::from_millis(243));
    assert_eq!(world.round_trip(tokyo, tokyo), WITHIN_REGION);
    assert_eq!(world.longest_round_trip(), Duration::from_millis(328));
}

#[test]
fn local_takes_no_time_anywhere() {
    let local = Topology::load("local").expect("shipped");
    assert_eq!(local.regions(), ["local-1", "local-2", "local-3"]);
    assert_eq!(local.round_trip(0, 0), Duration::ZERO);
    assert_eq!(local.round_trip(0, 2), Duration::ZERO);
}

#[test]
fn there_and_back_is_the_round_trip_exactly() {
    let odd = parse("region,a,b\na,0,2.081\nb,2.081,0");
    assert_eq!((odd.one_way(0, 1), odd.one_way(1, 0)), (micros(1_040), micros(1_041)));
    assert_eq!(odd.one_way(0, 0), WITHIN_REGION / 2);
}

#[test]
fn each_direction_takes_half_of_its_own_round_trip() {
    let topology = parse("region,a,b\na,3,10\nb,30,0");
    assert_eq!((topology.one_way(0, 1), topology.one_way(1, 0)), (micros(5_000), micros(15_000)));
    assert_eq!(topology.round_trip(0, 1), micros(20_000));
    assert_eq!(topology.longest_round_trip(), micros(20_000));
    assert_eq!(topology.round_trip(0, 0), micros(3_000), "the diagonal");
}

#[test]
fn matrices_of_every_shape_give_the_same_topology() {
    for text in [
        ",east,west,eu\neast,,66.5,64\nwest,66.5,,146\neu,64,146,",
        "From\\To,east,west,eu\neast,-,66.5,64\nwest,66.5,—,146\neu,64,146,N/A",
        "r,east,west,eu\neast,0,66.5,64\nwest,,0,146\neu,,,0",
        "r,east,west,eu\neast,0,66.5,64\nwest,0,0,146\neu,0,0,0",
        "r,east,west,eu\neast,0,66.5,64\nwest,0,146\neu,0",
        "r,east,west,eu\neast,66.5,64\nwest,146\neu",
        "r,east,west,eu\neast,0\nwest,66.5,0\neu,64,146,0",
        "r,east,west,eu\neast\nwest,66.5\neu,64,146",
        "r,east,west\nwest,66.5,\neu,64,146",
        "r,east,west,eu\neast,0,66.5,64\nwest,66.5,0,146",
        "r,east,west,eu\neu,64,146,0\neast,0,,64\nwest,66.5,0,146",
        "east,west,region,eu,notes\n0,66.5,east,64,checked\n66.5,0,west,146,\n64,146,eu,0,new",
        "REGION,east,west,eu\nEast,0,66.5,64\nWEST,66.5,0,146\nEU,64,146,0",
        "east,west,eu\neast,0,66.5,64\nwest,66.5,0,146\neu,64,146,0",
        ",region,east,west,eu\n0,east,0,66.5,64\n1,west,66.5,0,146\n2,eu,64,146,0",
        "r,east,west,eu,Average\neast,0,66.5,64,43\nwest,66.5,0,146,70\neu,64,146,0,70\nTotal,1,2,3,4",
    ] {
        assert_eq!(parse(text), parse(PLAIN), "{text}");
    }
}

#[test]
fn lists_of_pairs_give_the_same_topology() {
    for text in [
        "src,dst,mean,std\neast,west,66.5,1\neast,eu,64,2\nwest,eu,146,3\neu,west,146,3",
        "From,To,Latency (ms)\neast,west,66.5\neast,eu,64\nwest,eu,146",
        "max,rtt_us,toRegion,fromRegion\n9,66500,west,east\n9,64000,eu,east\n9,146000,eu,west",
        "region1;region2;min;avg\neast;west;1;66,5\neast;eu;1;64\nwest;eu;1;146\neast;east;;",
        "src;dst;rtt\neast;west;66,5\neast;eu;64,0\nwest;eu;146,0\nTotal;;276,5",
        "src,dst,avg_score,rtt\neast,west,1,66.5\neast,eu,2,64\nwest,eu,3,146",
        "sourceRegion,destRegion,avgRttUs\neast,west,66500\neast,eu,64000\nwest,eu,146000",
        "src,dst,latency,unit\neast,west,66500,us\neast,eu,64,ms\nwest,eu,0.146,s",
        "src,dst,rtt\n,,s\neast,west,0.0665\neast,eu,0.064\nwest,eu,0.146",
        "von,nach,Zeit\neast,west,66.5\neast,eu,64\nwest,eu,146",
        "east,west,66.5\neast,eu,64\nwest,eu,146",
        "Pings\n\nsrc,dst,rtt\neast,west,66.5\nsrc,dst,rtt\neast,eu,64\nWest,EU,146\nSource: ping",
    ] {
        assert_eq!(parse(text), parse(PLAIN), "{text}");
    }
}

#[test]
fn spreadsheet_dialects_give_the_same_topology() {
    let quoted = PLAIN.trim().replace(',', "\",\"").replace('\n', "\"\n\"");
    for text in [
        format!("\u{feff}{PLAIN}"),
        PLAIN.replace('\n', "\r\n"),
        PLAIN.replace('\n', "\r"),
        format!("\"{quoted}\""),
        format!("\"{quoted}\"").replace(',', ", "),
        format!("sep=;\n{}", PLAIN.replace(',', ";").replace('.', ",")),
        PLAIN.replace(',', "\t").replace('.', ","),
        PLAIN.replace("66.5", "\"66,5\""),
        PLAIN.replace(',', " ,\u{a0}"),
        PLAIN.replace("66.5", "66.5 ms").replace("64", "0.064s").replace("146", "146000 µs"),
        format!("Round trips, 2024\nExported,yesterday\n,,,\n\n{PLAIN}\n,,,\nSource: ping,,,\n"),
        format!("# east, west and eu\n{PLAIN}# the end, at last\n"),
        PLAIN.replace('\n', ",,\n"),
        format!(",{}", PLAIN.replace('\n', "\n,")),
        "|r|east|west|eu|\n|-|-|-|-|\n|east|0|66.5|64|\n|west|66.5|0|146|\n|eu|64|146|0|"
            .to_owned(),
        "r,east,west,eu\neast,0,.0665,.064\nwest,,,.146\nAll values in seconds".to_owned(),
        "|r|east|west|eu|\n|**east**|0|66.5|64|\n|**west**|66.5|0|146|".to_owned(),
        "Times in seconds\nr,east,west,eu\neast,0,.0665,.064\nwest,,,.146".to_owned(),
    ] {
        assert_eq!(parse(&text), parse(PLAIN), "{text}");
    }
}

#[test]
fn other_cells_decide_between_decimals_and_thousands() {
    let first = |text: &str| parse(text).round_trip(0, 1);
    assert_eq!(first("r;a;b\na;0;2,081"), micros(2_081));
    assert_eq!(first("r,a,b\na,0.5,\"2,081\""), micros(2_081_000));
    assert_eq!(first("r;a;b\na;0,5;2.081"), micros(2_081_000));
    assert_eq!(first("r;a;b\na;0;2.081,5"), micros(2_081_500));
    assert_eq!(first("r;a;b\na;0;2 081"), micros(2_081_000));
}

#[test]
fn any_text_can_name_a_region() {
    for names in [["1", "2"], ["a", "A"], ["source", "target"], ["#1", "total"], ["x", "na"]] {
        let [one, other] = names;
        let topology = parse(&format!("region,{one},{other}\n{one},0,5\n{other},5,0"));
        assert_eq!(topology.regions(), names);
        assert_eq!(topology.round_trip(0, 1), micros(5_000));
        assert_eq!(topology.region(other).expect("known"), 1);
    }
}

#[test]
fn names_match_across_separators_and_unicode_forms() {
    let topology = parse("r,São Paulo,us-east\nSa\u{303}o_Paulo,0,5\nUS East,5,0");
    assert_eq!(topology.regions(), ["São Paulo", "us-east"]);
}

#[test]
fn only_picks_regions_in_order_and_ignores_gaps_elsewhere() {
    let text = "r,a,\"Washington, DC\",N. Virginia\na,0,5,7\n\"Washington, DC\",5,0,\n";
    let chosen = only(text, "n. virginia, a").expect("complete");
    assert_eq!(chosen.regions(), ["N. Virginia", "a"]);
    assert_eq!(chosen.round_trip(0, 1), micros(7_000));
    assert_eq!(only(text, "Washington, DC,a").expect("joined").regions(), ["Washington, DC", "a"]);
    assert_eq!(only(text, "a").expect("one").round_trip(0, 0), WITHIN_REGION);
    let error = |list| only(text, list).expect_err(list);
    let gap = "x, line 3: there is no round trip between \"Washington, DC\" and \"N. Virginia\"";
    assert!(error("Washington, DC,N. Virginia").starts_with(gap));
    assert!(error("a,A").ends_with("region \"a\" is chosen twice"));
    assert!(error("N. Virgina").contains("did you mean \"N. Virginia\"?"));
    assert_eq!(only(text, "virginia").expect("a word of one label").regions(), ["N. Virginia"]);
    assert!(!error("Tokyo").contains("did you mean"));
}

#[test]
fn mistakes_and_ambiguities_are_reported_with_their_line() {
    let cases = [
        ("", "1: the file is empty"),
        ("region", "1: expected a matrix"),
        ("region,a,b\n", "1: expected a matrix"),
        ("0,5\n5,0", "1: expected a matrix"),
        ("-,66,64\n66,-,146\n64,146,-", "1: expected a matrix"),
        ("r,a,b,c\nx,0,66,64\ny,66,0,146\nz,64,146,0", "2: row \"x\" and column \"a\" may be one"),
        ("region,a,,b\na,0,1,2", "1: a region has no name"),
        ("region,a,a\na,0,1\na,1,0", "1: region \"a\" is named twice"),
        ("region,a,b\na,0,1\n\n\nc,1,0", "5: row \"c\" and column \"b\" may be one region"),
        ("region,a,b\na,2,9\nc,9,2", "3: row \"c\" and column \"b\" may be one region"),
        ("region,a,b\na,0,", "2: there is no round trip between \"a\" and \"b\""),
        ("r,a,b,c\na,0,1,2\nb,0,3\nc,2,3,0", "3: row \"b\" has 2 cells for 3 regions"),
        ("r,a,b,c\na,0,1,2\nb,1,0,3\nc,3,0", "4: row \"c\" has 2 cells for 3 regions"),
        ("r,a,b\na,0,1,5\nb,1,5,0", "2: row \"a\" has 3 cells for 2 regions; with decimal commas"),
        ("region,a,b\na,0,soon\nb,1,0", "2: \"soon\" is not a time in milliseconds"),
        ("region,a,b\na,0,soon", "2: \"soon\" is not a time in milliseconds"),
        ("region,a,b\na,0,1.2.3\nb,1,0", "2: \"1.2.3\" is not a time in milliseconds"),
        ("region,a,b\na,0,12 15\nb,1,0", "2: \"12 15\" is not a time in milliseconds"),
        ("region,a,b\na,0,inf\nb,1,0", "2: \"inf\" is not a time in milliseconds"),
        ("region,a,b\na,0,-1\nb,-1,0", "2: \"-1\" is negative"),
        ("region,a,b\na,0,61s\nb,1,0", "2: \"61s\" exceeds the longest round trip, 60000 ms"),
        ("region,a,b\na,0,\"1,234\"", "2: \"1,234\" is ambiguous"),
        ("src,dst,rtt\na,b,1\na,b,2", "3: \"a\" to \"b\" is 2ms here but 1ms in line 2"),
        ("src,dst,rtt\na,b,1,5", "2: the row has 4 cells for 3 columns"),
        ("src,dst,mon,tue\na,b,1,2", "1: each of columns 3, 4 may hold the round trip"),
        ("src,dst,std\na,b,1", "1: no column holds round-trip times"),
        ("src,dst,one_way_ms\na,b,1", "1: \"one_way_ms\" means one-way times"),
        ("One-way latency\nr,a,b\na,0,1", "1: \"One-way latency\" means one-way times"),
        ("src,dst,distance_km\na,b,1000", "1: no column holds round-trip times"),
    ];
    for (text, expected) in cases {
        let error = Topology::parse("x", text).expect_err(text).to_string();
        assert!(error.starts_with(&format!("x, line {expected}")), "{text}\n{error}");
    }
}

#[test]
fn an_unknown_name_lists_the_shipped_topologies() {
    let error = Topology::load("no-such-topology").expect_err("there is none").to_string();
    assert!(error.contains("no-such-topology") && error.contains("us-eu-3, world-10"));
}

#[test]
fn a_file_loads_by_its_path() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("two.csv");
    let text = "\u{feff}region\ta\tb\r\na\t0\t5\r\nb\t5\t0\r\n".encode_utf16();
    std::fs::write(&path, text.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).expect("written");
    let topology = Topology::load(path.to_str().expect("UTF-8")).expect("fine");
    assert_eq!(topology.round_trip(1, 0), Duration::from_millis(5));
}

#[test]
fn json_markdown_samples_and_spaces_give_the_same_topology() {
    for text in [
        r#"{"meta": {"year": 2025}, "data": {"east": {"west": 66.5, "eu": 64}, "west": {"eu": "146 ms"}}}"#,
        r#"{"unit": "us", "east": {"west": {"avg": 66500, "max": 1}, "eu": {"avg": 64000}}, "west": {"eu": {"avg": 146000}}}"#,
        r#"{"regions": ["east", "west", "eu"], "p50": [[0, 66.5, 64], [66.5, 0, 146], [64, 146, 0]], "p99": [[1], [2], [3]]}"#,
        r#"{"from": "east", "to": "west", "ms": 66.5} {"from": "east", "to": "eu", "ms": 64} {"from": "west", "to": "eu", "ms": 146}"#,
        r#"[{"region": "east", "averages": [{"regionTo": "west", "average": 66.5}, {"regionTo": "eu", "average": 64}]},
            {"region": "west", "averages": [{"regionTo": "eu", "average": 146}]}]"#,
        "# pings\neast  west 66.5 ms\neast eu 64ms\nwest eu 0.146 s\n",
        "Round trips in seconds\n     east west eu\neast 0 0.0665 0.064\nwest 0.0665 0 0.146\neu 0.064 0.146 0\n",
        "src,dst,date,rtt\neast,west,May 1,66\neast,west,May 2,67\neast,west,May 3,0\neast,eu,May 1,64\nwest,eu,May 1,146\n",
        "# America\n\n| from | east | west |\n|-|-|-|\n| east | | 66.5 |\n\n# Europe\n\n| from | eu |\n|-|-|\n| `east` | 64 |\n| [west](#west) | 146 |\n\n\
         # p99\n\n| from | east | west |\n|-|-|-|\n| east | | 99 |\n",
    ] {
        assert_eq!(parse(text), parse(PLAIN), "{text}");
    }
}

#[test]
fn an_ambiguous_page_or_document_is_refused_with_the_cause() {
    for (text, cause) in [
        (
            r#"{"may": {"a": {"b": 1}, "b": {}}, "june": {"a": {"b": 2}, "b": {}}}"#,
            r#"each of "june", "may""#,
        ),
        ("{\"a\":\n{\"b\": 1,}}", "line 2: invalid JSON"),
        (r#"{"a": {"b": 1, "b": 2}, "b": {}}"#, "key \"b\" twice"),
        (r#"{"one_way": true, "a": {"b": 1}, "b": {}}"#, "one_way"),
        (r#"{"regions": ["a", "b"], "mbps": [[0, 9], [9, 0]]}"#, "the name \"mbps\""),
        ("time,src,dst,value\n1,a,b,66\n", "each of columns 1, 4"),
        (r#"{"kind": "one-way", "a": {"b": 1}, "b": {}}"#, "one-way"),
        (
            "| x | a | b |\n|-|-|-|\n| a | 0 | 1 |\n\n| x | a | b |\n|-|-|-|\n| a | 0 | 2 |\n",
            "2ms here but 1ms in line 3",
        ),
        ("src,dst,date,kind,rtt\na,b,May,tcp,1\na,b,May,icmp,2\n", "2ms here but 1ms in line 2"),
    ] {
        let error = only(text, "a,b").expect_err(text);
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_word_that_only_one_label_has_chooses_it() {
    let text = "src,dst,rtt\nUS (Ohio) us-2,US (Utah) us-21,9\n";
    let chosen = only(text, "us-21,ohio").expect("unique words");
    assert_eq!(chosen.regions(), ["US (Utah) us-21", "US (Ohio) us-2"]);
    assert_eq!(chosen.region("us-2").ok(), Some(1));
    assert!(only(text, "US").is_err());
}
