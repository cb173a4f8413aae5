fn main() {
    "CHF".parse::<u32>().expect("no amount");
}
