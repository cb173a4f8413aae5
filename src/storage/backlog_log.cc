#include "tarrymq/storage/backlog_log.h"

#include "storage/log/log_state.h"

namespace tarry {

uint32_t BacklogLog::next_segment() const { return log_.writer.next_number(); }
void BacklogLog::continue_from(uint32_t segment) const { log_.writer.continue_from(segment); }
KeepProgress BacklogLog::keep_transient() const { return log_.writer.keep_transient(); }

}  // namespace tarry
