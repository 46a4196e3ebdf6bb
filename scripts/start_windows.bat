@setlocal & set "PATH=%PATH%;%~dp0..\target\release;%~dp0..\target\debug" & ensemble up overlay --host 1 --config "%~dp0..\services\overlay\two_hosts_config.json" %*
