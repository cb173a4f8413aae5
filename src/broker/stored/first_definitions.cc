#include <utility>

#include "broker/auth/access.h"
#include "broker/auth/passwords.h"
#include "broker/stored/definition_codec.h"
#include "broker/stored/migrate.h"
#include "broker/stored/recovery.h"

namespace tarry {

void make_first_definitions(Core& core) {
  Registry& registry = core.registry;
  const BrokerOptions& options = core.options;
  auto vhost = registry.add_vhost(options.default_vhost);
  vhost->about.description = "Default virtual host";
  vhost->about.default_queue_type = options.default_queue_type;
  DefinitionBatch batch;
  put_migration_mark(batch);
  batch.puts.emplace_back(definition::vhost_key(vhost->name), definition::value_of(vhost->about));
  if (!options.default_user.empty()) {
    UserInfo user;
    user.name = options.default_user;
    user.password_hash = hash_password(options.default_password);
    user.tags = {"administrator"};
    PermissionInfo all{user.name, vhost->name, ".*", ".*", ".*"};
    Rights rights{all, *Pattern::compile(".*"), *Pattern::compile(".*"), *Pattern::compile(".*")};
    batch.puts.emplace_back(definition::user_key(user.name), definition::value_of(user));
    batch.puts.emplace_back(definition::permission_key(vhost->name, user.name),
                            definition::value_of(all));
    vhost->rights.emplace(user.name, std::move(rights));
    registry.rights_changed(*vhost, user.name);
    registry.users.changed().emplace(user.name, std::move(user));
  }
  core.definitions.write_and_wait(std::move(batch));
}

}  // namespace tarry
