#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace tarry {

/// The kind of a queue, which is fixed when the queue is declared. It is not stored: at a start it
/// follows from the queue's name and its x-queue-type argument again.
enum class QueueType : uint8_t {
  classic,
  /// Works like a classic queue, but it stores every message as a persistent one, and its
  /// redeliveries always carry x-delivery-count (retry-spec 14).
  quorum,
  /// Keeps the messages of a delayed exchange until their x-delay is over, and then routes them
  /// through that exchange. The broker creates it, and nobody can consume from it.
  holding,
  /// Keeps its messages until its retention drops them, and lets each consumer read all of them.
  stream,
  /// Keeps what another queue has dropped (trash.h).
  trash,
};

/// Returns true if the queue stores a message whatever its delivery mode.
constexpr bool stores_every_message(QueueType type) {
  return type == QueueType::quorum || type == QueueType::stream;
}

/// Returns the name that x-queue-type and the HTTP API use. Clients know no holding type.
constexpr std::string_view queue_type_name(QueueType type) {
  switch (type) {
    case QueueType::quorum:
      return "quorum";
    case QueueType::stream:
      return "stream";
    case QueueType::classic:
    case QueueType::holding:
    case QueueType::trash:
      break;
  }
  return "classic";
}

/// Returns the type with this name, if clients may declare it.
constexpr std::optional<QueueType> declarable_queue_type(std::string_view name) {
  for (const QueueType type : {QueueType::classic, QueueType::quorum, QueueType::stream}) {
    if (name == queue_type_name(type)) return type;
  }
  return std::nullopt;
}

}  // namespace tarry
