#include "cluster/records.h"

#include <array>
#include <charconv>
#include <limits>
#include <nlohmann/json.hpp>
#include <utility>

namespace tarry::cluster {
namespace {

using RecordJson = nlohmann::json;

constexpr uint64_t kPastEpochsMax = 32;

constexpr std::array<std::string_view, 3> kRoleWords = {"waiting", "follower", "leader"};
constexpr std::array<std::string_view, 10> kMessageWords = {
    "", "hello", "probe", "refuse", "welcome", "ping", "pong", "leaving", "released", "goodbye"};

const auto& words_of(NodeRole) { return kRoleWords; }
const auto& words_of(ControlMessage::Type) { return kMessageWords; }

/// Copies fields into a JSON object.
struct RecordWriter {
  RecordJson object = RecordJson::object();
  bool omits_empty = false;

  template <class T>
  void operator()(const char* name, const T& value) {
    if (omits_empty && value == T{}) return;
    if constexpr (std::is_enum_v<T>)
      object[name] = words_of(value)[static_cast<size_t>(value)];
    else
      object[name] = value;
  }
  std::string text() const {
    return object.dump(-1, ' ', false, RecordJson::error_handler_t::replace);
  }
};

/// Copies fields out of a JSON object. A field that is absent keeps its value.
struct RecordReader {
  const RecordJson& object;
  bool valid = true;

  template <class T>
  void operator()(const char* name, T& value) {
    if (const auto found = object.find(name); found != object.end())
      valid = read(*found, value) && valid;
  }

  template <class T>
  static bool read(const RecordJson& json, T& value) {
    if constexpr (std::is_enum_v<T>) {
      if (!json.is_string()) return false;
      const auto& words = words_of(value);
      const auto word = std::find(words.begin(), words.end(), json.get<std::string>());
      value = static_cast<T>(word == words.end() ? 0 : word - words.begin());
      return true;
    } else {
      if (!fits(json, value)) return false;
      json.get_to(value);
      return true;
    }
  }
  static bool fits(const RecordJson& json, const std::string&) { return json.is_string(); }
  static bool fits(const RecordJson& json, bool) { return json.is_boolean(); }
  static bool fits(const RecordJson& json, int64_t) { return json.is_number_integer(); }
  static bool fits(const RecordJson& json, uint64_t) { return json.is_number_unsigned(); }
  static bool fits(const RecordJson& json, uint32_t) {
    return json.is_number_unsigned() &&
           json.get<uint64_t>() <= std::numeric_limits<uint32_t>::max();
  }
  static bool fits(const RecordJson& json, const std::set<std::string>&) {
    return json.is_array() && only_strings(json);
  }
  static bool fits(const RecordJson& json, const std::map<std::string, std::string>&) {
    return json.is_object() && only_strings(json);
  }
  static bool only_strings(const RecordJson& json) {
    return std::all_of(json.begin(), json.end(), [](const auto& one) { return one.is_string(); });
  }
};

template <class Record, class Wanted>
concept RecordOf = std::is_same_v<std::remove_const_t<Record>, Wanted>;

void each_field(RecordOf<StateVersion> auto& version, auto& field) {
  field("epoch", version.epoch);
  field("serial", version.serial);
  field("leader_instance", version.instance);
}

void each_field(RecordOf<Stamp> auto& stamp, auto& field) {
  field("stamp_epoch", stamp.epoch);
  field("stamp_position", stamp.position);
}

void each_field(RecordOf<ClusterState> auto& state, auto& field) {
  field("cluster_id", state.cluster_id);
  each_field(state.version, field);
  field("past_epochs", state.past_epochs);
  field("leader", state.leader);
  field("address", state.address);
  field("in_sync", state.in_sync);
  field("members", state.members);
  field("format", state.format);
  field("recovering", state.recovering);
  field("recovery_epoch", state.recovery.epoch);
  field("recovery_weighed", state.recovery.weighed);
  field("preferred_moves", state.preferred_moves);
  field("upgradable_since_ms", state.upgradable_since_ms);
}

void each_field(RecordOf<LeaderRecord> auto& record, auto& field) {
  field("node", record.node);
  field("instance", record.instance);
  field("address", record.address);
  field("epoch", record.epoch);
}

void each_field(RecordOf<NodeRecord> auto& record, auto& field) {
  field("instance", record.instance);
  field("token", record.token);
  field("address", record.address);
  field("version", record.version);
  field("cluster_id", record.cluster_id);
  field("format_min", record.format_min);
  field("format_max", record.format_max);
  field("role", record.role);
  each_field(record.seen, field);
  field("seen_in_sync", record.seen_in_sync);
  field("seen_format", record.seen_format);
  field("data_epoch", record.data_epoch);
  field("data_time_ms", record.data_time_ms);
  field("preferred", record.preferred);
  field("standalone_data", record.standalone_data);
  field("disk_alarm", record.disk_alarm);
  each_field(record.stamp, field);
  field("opening", record.opening);
  field("lacks_witness", record.lacks_witness);
  field("trouble", record.trouble);
  field("unreached", record.unreached);
}

void each_field(RecordOf<MemberRecord> auto& record, auto& field) {
  field("cluster", record.cluster);
  field("node", record.node);
  field("token", record.token);
  field("cluster_id", record.cluster_id);
  each_field(record.seen, field);
  field("seen_in_sync", record.seen_in_sync);
  field("seen_format", record.seen_format);
  field("unsynced_boot_id", record.unsynced_boot_id);
  field("data_epoch", record.data_epoch);
  field("data_time_ms", record.data_time_ms);
  field("missed_recovery", record.missed_recovery);
}

void each_field(RecordOf<ControlMessage> auto& message, auto& field) {
  field("type", message.type);
  field("node", message.node);
  field("token", message.token);
  field("instance", message.instance);
  field("cluster_id", message.cluster_id);
  field("version", message.version);
  field("text", message.text);
  field("address", message.address);
  field("epoch", message.epoch);
  field("data_epoch", message.data_epoch);
  field("protocol_min", message.protocol_min);
  field("protocol_max", message.protocol_max);
  field("format_min", message.format_min);
  field("format_max", message.format_max);
  field("stamp_ms", message.stamp_ms);
  field("time_ns", message.time_ns);
  field("system_ms", message.system_ms);
  field("lacks_etcd", message.lacks_etcd);
  each_field(message.stamp, field);
}

/// Copying and printing JSON recurse, so values that are nested deeply are left out.
RecordJson parse_record(std::string_view text) {
  const auto shallow = [](int depth, RecordJson::parse_event_t, RecordJson&) { return depth < 32; };
  return RecordJson::parse(text, shallow, false);
}

template <class Record>
std::string write_record(const Record& record, RecordWriter writer = {}) {
  each_field(record, writer);
  return writer.text();
}

template <class Record>
std::optional<Record> read_record(std::string_view text) {
  const RecordJson object = parse_record(text);
  if (!object.is_object()) return std::nullopt;
  Record record;
  RecordReader reader{object};
  each_field(record, reader);
  if (!reader.valid) return std::nullopt;
  return record;
}

}  // namespace

bool ClusterState::descends_from(const StateVersion& seen) const {
  if (!version.covers(seen)) return false;
  for (uint64_t epoch = version.epoch; epoch > seen.epoch;) {
    const auto past = past_epochs.find(std::to_string(--epoch));
    if (past == past_epochs.end()) break;
    if (epoch != seen.epoch) continue;
    const std::string& text = past->second;
    StateVersion last{epoch, 0, text.substr(text.find('/') + 1)};
    (void)std::from_chars(text.data(), text.data() + text.size(), last.serial);
    return last.covers(seen);
  }
  return true;
}

void ClusterState::begin_epoch(const std::string& instance) {
  auto known = std::exchange(past_epochs, {});
  known[std::to_string(version.epoch)] = std::to_string(version.serial) + "/" + version.instance;
  for (uint64_t epoch = version.epoch; epoch != 0 && past_epochs.size() < kPastEpochsMax; --epoch) {
    auto past = known.extract(std::to_string(epoch));
    if (!past) break;
    past_epochs.insert(std::move(past));
  }
  ++version.epoch;
  version.instance = instance;
}

std::string encode(const ClusterState& state) {
  RecordWriter writer;
  if (!state.original.empty()) writer.object = parse_record(state.original);
  return write_record(state, std::move(writer));
}
std::string encode(const LeaderRecord& record) { return write_record(record); }
std::string encode(const NodeRecord& record) { return write_record(record); }
std::string encode(const MemberRecord& record) { return write_record(record); }
std::string encode(const ControlMessage& message) {
  return write_record(message, {.omits_empty = true});
}

std::optional<ClusterState> decode_state(std::string_view text) {
  auto state = read_record<ClusterState>(text);
  if (!state || state->cluster_id.empty() || state->version.epoch == 0) return std::nullopt;
  state->original = text;
  return state;
}
std::optional<LeaderRecord> decode_leader(std::string_view text) {
  return read_record<LeaderRecord>(text);
}
std::optional<NodeRecord> decode_node(std::string_view text) {
  return read_record<NodeRecord>(text);
}
std::optional<MemberRecord> decode_member(std::string_view text) {
  return read_record<MemberRecord>(text);
}
std::optional<ControlMessage> decode_message(std::string_view text) {
  return read_record<ControlMessage>(text);
}

}  // namespace tarry::cluster
