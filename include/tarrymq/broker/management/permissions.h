#pragma once

#include "tarrymq/broker/management.h"

namespace tarry {

class PermissionOperations {
 public:
  virtual ~PermissionOperations() = default;
  virtual bool may_access(const Login& login,
                          std::string_view vhost) = 0;  // has permissions there
  virtual bool may_read(const Login& login, std::string_view vhost, std::string_view queue) = 0;
  /// Errors: 403 in RabbitMQ's words, 404 without the vhost.
  virtual Result<void, PeerError> may_write_to(const Login& login, std::string_view vhost,
                                               std::string_view exchange) = 0;
  virtual std::vector<PermissionInfo> list(const Scope& scope = {}) = 0;
  /// 400: bad regular expression, no such user or vhost.
  virtual void put(PermissionInfo info, Answer<bool> answer) = 0;
  virtual void remove(std::string user, std::string vhost, Answer<void> answer) = 0;
  virtual std::vector<TopicPermissionInfo> list_topic(const Scope& scope = {}) = 0;
  virtual void put_topic(TopicPermissionInfo info,
                         Answer<bool> answer) = 0;  // 400 as put
  /// `exchange` "": all that the user has in the vhost.
  virtual void remove_topic(std::string user, std::string vhost, std::string exchange,
                            Answer<void> answer) = 0;
};

}  // namespace tarry
