linux: exec dht -c "${DHT_CONFIG:-example}" node linux
mac: exec dht -c "${DHT_CONFIG:-example}" node mac
android: exec dht -c "${DHT_CONFIG:-example}" node android
