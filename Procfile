linux: exec env DHT_LOG=text dht -c "${DHT_CONFIG:-example}" node linux
mac: exec env DHT_LOG=text dht -c "${DHT_CONFIG:-example}" node mac
android: exec env DHT_LOG=text dht -c "${DHT_CONFIG:-example}" node android
