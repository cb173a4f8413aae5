#pragma once

#include <cstdint>

#include "storage/format/ack_events.h"
#include "storage/format/bitmap.h"

namespace tarry {

/// What the delivery notes in one segment's ack log say (FORMAT.md).
struct DeliveryNotes {
  /// These records were never delivered, even if they are below the delivered mark.
  Bitmap undelivered;
  /// These records were delivered with their present counter. With the counter 0, only a
  /// record that was ahead of the cursor is listed.
  Bitmap shown;
  /// These records are parked on disk, but their delay is over and their queue has let them in.
  Bitmap admitted;
  /// These records may overtake others.
  Bitmap urgent;
  /// These records were given up for their body files, so no window remembers their ids.
  Bitmap lost;
  /// The transient records below this ordinal count as persistent.
  uint32_t kept_below = 0;

  /// Returns false if the note changes nothing.
  bool apply(DeliveryNote note, uint32_t ordinal) {
    switch (note) {
      case DeliveryNote::undelivered:
        return undelivered.set(ordinal);
      case DeliveryNote::delivered:
        return undelivered.reset(ordinal);
      case DeliveryNote::shown:
        return shown.set(ordinal);
      case DeliveryNote::not_shown:
        return shown.reset(ordinal);
      case DeliveryNote::admitted:
        return admitted.set(ordinal);
      case DeliveryNote::urgent:
        return urgent.set(ordinal);
      case DeliveryNote::lost:
        return lost.set(ordinal);
      case DeliveryNote::kept:
        if (ordinal < kept_below) return false;
        kept_below = ordinal + 1;
        return true;
    }
    return false;
  }
  void counter_raised(OrdinalRun run) {
    shown.fill(run.first, run.count, false);
    admitted.fill(run.first, run.count, false);
  }
  size_t memory_bytes() const {
    return undelivered.memory_bytes() + shown.memory_bytes() + admitted.memory_bytes() +
           urgent.memory_bytes() + lost.memory_bytes();
  }
};

}  // namespace tarry
