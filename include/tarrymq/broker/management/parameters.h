#pragma once

#include "tarrymq/broker/management.h"

namespace tarry {

class ParameterOperations {
 public:
  virtual ~ParameterOperations() = default;
  virtual std::vector<ParameterInfo> list() = 0;
  virtual std::optional<ParameterInfo> find(const std::string& component, const std::string& vhost,
                                            const std::string& name) = 0;
  /// The parameter of a link is checked (400), and its link starts anew. An import of what is there
  /// already changes nothing. Any other parameter is only kept. 404: no such vhost.
  virtual void put(ParameterInfo parameter, Answer<bool> answer) = 0;
  /// Makes the checks of a link that put() makes.
  virtual Result<void, PeerError> check(ParameterInfo parameter) = 0;
  virtual void remove(std::string component, std::string vhost, std::string name,
                      Answer<void> answer) = 0;
};

}  // namespace tarry
